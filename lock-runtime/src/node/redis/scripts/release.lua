-- Releases the lock if the caller owns it, or owned it until a forced release.
-- Returns 0 if not, 1 if it is released, and 2 if other processes wait for it.
-- KEYS[1] lock, ARGV[1] owner token, ARGV[2] milliseconds for which the lock stays (0 or nothing for none),
-- KEYS[2] or ARGV[3] the list of waiters, or nothing
local owner = redis.call('GET', KEYS[1])
if owner ~= ARGV[1] then
  return owner == 'forced:' .. ARGV[1] and redis.call('DEL', KEYS[1]) or 0
end
if ARGV[2] and ARGV[2] ~= '0' then
  return redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
local waiters_key = KEYS[2] or ARGV[3]
local deleted = waiters_key and redis.pcall('DEL', KEYS[1], waiters_key)
if type(deleted) == 'number' then
  return deleted
end
-- The user may lack the permission for the waiters key. In a Cluster, it may have moved to another server.
return redis.call('DEL', KEYS[1])
