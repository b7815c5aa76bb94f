local PAUSE = 'forced:paused'
-- Returns what a release adds to its response if the key has neither the caller's lock, nor its tombstone, nor a pause.
local function missing(owner)
  local MISSING = 8
  return (owner == ARGV[1] or owner == 'forced:' .. ARGV[1] or owner == PAUSE) and 0 or MISSING
end
-- Releases the lock if the caller owns it, or owned it until a forced release. A pause stays, and counts as released.
-- Returns 0 if another owner has the lock, 2 if it also deleted a list of waiters, and otherwise 1.
-- KEYS[1] lock, ARGV[1] owner token
local function free(owner, waiters_key)
  if owner == PAUSE then
    return 1
  elseif missing(owner) > 0 then
    return owner and 0 or 1
  end
  local deleted = waiters_key and redis.pcall('DEL', KEYS[1], waiters_key)
  -- The user may lack the permission for the waiters key. In a Cluster, it may have moved to another server.
  return type(deleted) == 'number' and deleted or redis.call('DEL', KEYS[1])
end
