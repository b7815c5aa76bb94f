-- Stores a result, unless a later caller has been here. Then releases the lock, and answers as release_job.lua does.
-- The answer is larger by 2 if the result was stored without its value.
-- KEYS[1] lock, KEYS[2] fencing token, KEYS[3] result, ARGV[1] owner token, ARGV[2] result, ARGV[3] its milliseconds,
-- ARGV[4] 1 if a majority has the result, 2 if the lock stays unless the result is stored, otherwise 0,
-- KEYS[4] or ARGV[5] the key that marks the lock while other processes wait for it, or nothing
local owner, mark = redis.call('GET', KEYS[1]), KEYS[4] or ARGV[5]
-- The usual case in fewer steps: the holder with the last token stores a small first result.
if owner == ARGV[1] and #ARGV[2] <= 1024 and tonumber(string.sub(ARGV[2], 3, 22)) == tonumber(redis.pcall('GET', KEYS[2])) then
  local answer = redis.pcall('SET', KEYS[3], ARGV[2], 'NX', 'PX', ARGV[3])
  if answer and answer.ok then
    return free(owner, mark)
  end
end
local result, before = ARGV[2], text_of(KEYS[3])
local token, _, request = read_result(result)
local stored = before and read_result(before) or 0
if token and token > stored and (ARGV[4] == '1' or token >= (tonumber(text_of(KEYS[2]) or '') or 0)) then
  -- A node that is almost out of memory only stores that the function has succeeded, and only if it granted the lock.
  local growth = #result - #(before or '')
  if (growth > 1024 or growth > 0 and owner ~= ARGV[1]) and is_full(growth, 0.9) then
    result = owner == ARGV[1] and string.sub(result, 1, 23) .. 'n ' .. request .. ' the lock nodes were full'
  end
  if result then
    -- A result outlives the one that it replaces, which a node that is away may still have.
    local left = stored > 0 and redis.call('PTTL', KEYS[3]) or 0
    force_set(KEYS[3], result, left > tonumber(ARGV[3]) and string.format('%d', left) or ARGV[3])
    stored = token
  end
end
if ARGV[4] == '2' and owner == ARGV[1] and stored ~= token then
  return 0
end
local released = free(owner, mark)
return stored == token and released + (result == ARGV[2] and 0 or 2) or 0
