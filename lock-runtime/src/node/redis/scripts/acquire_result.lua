-- Takes the lock as shared/take.lua does, unless there is a stored result.
-- Returns the responses of acquire_job.lua, {'full'}, or {'large', the size of the result in bytes}. Without a result, a grant is
-- only the fencing token that was stored before.
-- KEYS[2] and ARGV[2] to ARGV[4] are those of shared/take.lua.
local lock_key, result_key, caller = KEYS[1], KEYS[3], ARGV[1]
-- 'first', 'over' or 'clear', for ResultLookup::First, IgnoreResult and Clear.
local lookup = ARGV[5]
-- The size in bytes of the largest result that the response may contain.
local max_result_size = ARGV[6]
-- How many bytes a new key needs room for, or nothing.
local room = ARGV[7]

local result = text_of(result_key)
local token, kind
if result then
  token, kind = read_result(result)
end
if result and not token and lookup ~= 'clear' then
  return {'unreadable'}
end
if token and #result > tonumber(max_result_size) then
  return {'large', #result}
end
local left = token and redis.call('PTTL', result_key) or 0
if lookup == 'first' and token and kind ~= CLEARED then
  return {'done', result, left}
end
-- The rest of the memory is for locks and jobs. A key whose function is running is not new.
if room and is_full(room, 0.75) then
  local owner = redis.call('GET', lock_key)
  if owner ~= caller then
    return owner and {'held', owner} or {'full'}
  end
end
local stored = take(lookup ~= 'first')
if type(stored) ~= 'number' then
  return type(stored) == 'string' and {'held', stored} or stored
end
-- The result may live longer than its fencing token.
return token and {'granted', math.max(stored, token), result, left} or stored
