-- Takes the lock as shared/take.lua does, unless there is a result. The answers are those of acquire_job.lua, {'full'}, and
-- {'large', the bytes of the result}.
-- Without a result, a grant is only the fencing token that was stored before.
-- KEYS[3] result, ARGV[5] 'first', 'over' or 'clear' (see Recall), ARGV[6] the most bytes of a result in the answer,
-- ARGV[7] bytes for which a new key needs room, or nothing
local result = text_of(KEYS[3])
local token, kind
if result then
  token, kind = read_result(result)
end
if result and not token and ARGV[5] ~= 'clear' then
  return {'unreadable'}
end
if token and #result > tonumber(ARGV[6]) then
  return {'large', #result}
end
local left = token and redis.call('PTTL', KEYS[3]) or 0
if ARGV[5] == 'first' and token and kind ~= 'c' then
  return {'done', result, left}
end
-- The rest of the memory is for locks and jobs. A key whose function is running is not new.
if ARGV[7] and is_full(ARGV[7], 0.75) then
  local owner = redis.call('GET', KEYS[1])
  if owner ~= ARGV[1] then
    return owner and {'held', owner} or {'full'}
  end
end
local stored = take(ARGV[5] ~= 'first')
if type(stored) ~= 'number' then
  return type(stored) == 'string' and {'held', stored} or stored
end
-- The result may live longer than its fencing token.
return token and {'granted', math.max(stored, token), result, left} or stored
