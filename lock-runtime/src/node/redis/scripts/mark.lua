-- Stores an in-doubt marker, if the caller owns the lock, and there is neither a stored result nor another marker.
-- Returns 1 if the marker is stored, {the age of another marker in milliseconds}, or 0.
-- KEYS[1] lock, KEYS[2] result, KEYS[3] marker, ARGV[1] owner token, ARGV[2] fencing token, ARGV[3] TTL in milliseconds,
-- ARGV[4] the fencing token with which the result was last cleared
local marker = text_of(KEYS[3])
if marker then
  local token, ttl = string.match(marker, '^1 (%d+) (%d+)$')
  if not token then
    return {0}
  end
  if token ~= ARGV[2] and tonumber(token) >= tonumber(ARGV[4]) then
    return {math.max(ttl - redis.call('PTTL', KEYS[3]), 0)}
  end
end
local result = text_of(KEYS[2])
local _, kind = read_result(result)
if redis.call('GET', KEYS[1]) ~= ARGV[1] or result and kind ~= CLEARED then
  return 0
end
force_set(KEYS[3], '1 ' .. ARGV[2] .. ' ' .. ARGV[3], ARGV[3])
return 1
