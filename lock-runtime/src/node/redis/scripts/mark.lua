-- Stores the mark of a point of no return, if the caller owns the lock, and there is no result and no other mark.
-- Returns 1 if the mark is stored, {the age of another mark in milliseconds}, or 0.
-- KEYS[1] lock, KEYS[2] result, KEYS[3] mark, ARGV[1] owner token, ARGV[2] fencing token, ARGV[3] milliseconds for which the mark
-- is stored, ARGV[4] the fencing token of the last clearing
local mark = text_of(KEYS[3])
if mark then
  local token, life = string.match(mark, '^1 (%d+) (%d+)$')
  if not token then
    return {0}
  end
  if token ~= ARGV[2] and tonumber(token) >= tonumber(ARGV[4]) then
    return {math.max(life - redis.call('PTTL', KEYS[3]), 0)}
  end
end
local result = text_of(KEYS[2])
local _, kind = read_result(result)
if redis.call('GET', KEYS[1]) ~= ARGV[1] or result and kind ~= 'c' then
  return 0
end
force_set(KEYS[3], '1 ' .. ARGV[2] .. ' ' .. ARGV[3], ARGV[3])
return 1
