-- Stores a larger fencing token for a lock that the caller owns.
-- Returns the fencing token that was stored before, or -1 if the caller does not own the lock.
-- KEYS[1] lock, KEYS[2] fencing token, ARGV[1] owner token, ARGV[2] proposed fencing token,
-- ARGV[3] milliseconds for which the fencing token is stored
if redis.call('GET', KEYS[1]) ~= ARGV[1] then
  return -1
end
local stored = tonumber(redis.call('GET', KEYS[2]) or '0')
if tonumber(ARGV[2]) > stored then
  force_set(KEYS[2], ARGV[2], ARGV[3])
else
  rewrite(KEYS[2], ARGV[3])
end
return stored
