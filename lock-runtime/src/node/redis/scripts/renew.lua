-- Gives the lock a new TTL if the caller owns it, and takes it again if it is free. Also stores the fencing token of the lock.
-- Returns 1, plus MISSING if the lock was free, or the owner of a busy lock.
-- KEYS[1] lock, KEYS[2] fencing token, if the lock has one, ARGV[1] owner token, ARGV[2] TTL in milliseconds,
-- ARGV[3] fencing token, ARGV[4] milliseconds for which the fencing token is stored
local MISSING = 8
local owner = redis.call('GET', KEYS[1])
if owner and owner ~= ARGV[1] then
  return owner
end
-- PEXPIRE works even if the memory is full. After this first write, the server also permits SET.
if redis.call('PEXPIRE', KEYS[1], ARGV[2]) == 0 then
  redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
end
-- A value that is no number stays, and does not cost the holder its lock.
if KEYS[2] and tonumber(ARGV[3]) >= (tonumber(redis.pcall('GET', KEYS[2]) or '0') or math.huge) then
  redis.call('SET', KEYS[2], ARGV[3], 'PX', ARGV[4])
end
return owner and 1 or 1 + MISSING
