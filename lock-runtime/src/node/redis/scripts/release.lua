-- Releases the lock if the caller owns it, or owned it until a forced release. A pause stays, and counts as released.
-- Returns 0 if not, 1 if it is released, and 2 if other processes wait for it.
-- KEYS[1] lock, ARGV[1] owner token, ARGV[2] milliseconds for which the lock stays (0 or nothing for none),
-- KEYS[2] or ARGV[3] the list of waiters, or nothing
local lock_key, caller, keep = KEYS[1], ARGV[1], ARGV[2]
local owner = redis.call('GET', lock_key)
if owner == 'forced:paused' then
  return 1
elseif owner ~= caller then
  return owner == 'forced:' .. caller and redis.call('DEL', lock_key) or 0
end
if keep and keep ~= '0' then
  return redis.call('PEXPIRE', lock_key, keep)
end
local waiters_key = KEYS[2] or ARGV[3]
local deleted = waiters_key and redis.pcall('DEL', lock_key, waiters_key)
if deleted == 1 or deleted == 2 then
  return deleted
end
-- The user may lack the permission for the waiters key. In a Cluster, it may have moved to another server.
return redis.call('DEL', lock_key)
