-- Writes a key again without changing its value or its TTL, because WAIT only confirms what its own connection has written.
-- A key without a TTL gets the given one.
local function rewrite(key, millis)
  local left = redis.call('PTTL', key)
  redis.call('PEXPIRE', key, left >= 0 and string.format('%d', math.max(left, 1)) or millis)
end
