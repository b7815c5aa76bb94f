-- Takes the lock if it is free, and stores the proposed fencing token if it is larger than the stored one.
-- Returns the fencing token that was stored before (0 if there was none), the owner of a busy lock, or an error.
local function take(even_if_full)
  local lock_key, fence_key = KEYS[1], KEYS[2]
  -- The caller's owner token, and two TTLs in milliseconds.
  local caller, ttl, proposed_fence, fence_ttl = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
  if even_if_full and not redis.call('GET', lock_key) then
    force_set(lock_key, caller, ttl)
  elseif even_if_full or not redis.call('SET', lock_key, caller, 'NX', 'PX', ttl) then
    local owner = redis.call('GET', lock_key)
    if owner ~= caller then
      return owner or ''
    end
    -- The caller already has the lock. It is written again, because Redis replicas can only confirm a write.
    redis.call('PEXPIRE', lock_key, ttl)
  end
  local stored = tonumber(string.match(text_of(fence_key) or '0', '^%d+$') or '')
  if not stored then
    return redis.error_reply('ERR another program has written to the key of the fencing token: delete that key')
  end
  if tonumber(proposed_fence) > stored then
    redis.call('SET', fence_key, proposed_fence, 'PX', fence_ttl)
  end
  return math.min(stored, 2 ^ 53)
end
