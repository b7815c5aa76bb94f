-- Adds a run to the recent runs of a job, or replaces its line once it has ended. Keeps the last ten.
-- ARGV[1] the run's line, ARGV[2] '1' if the run has ended, ARGV[3] TTL in milliseconds
local MAX_RUNS, MAX_BYTES = 10, 4096
local runs_key, line, has_ended = KEYS[1], ARGV[1], ARGV[2] == '1'
local stored = redis.call('GET', runs_key) or ''
-- The value of a later version or another program stays.
if #stored + #line >= MAX_BYTES or stored ~= '' and string.sub(stored, 1, 2) ~= '1 ' then
  return 0
end
-- The version and the id.
local start = string.match(line, '^%S+ %S+ ')
local lines, is_known = {}, false
for old in string.gmatch(stored, '[^\n]+') do
  local is_same_run = string.sub(old, 1, #start) == start
  is_known = is_known or is_same_run
  -- The start of a run can arrive after its end.
  table.insert(lines, is_same_run and has_ended and line or old)
end
if not is_known then
  table.insert(lines, line)
end
redis.call('SET', runs_key, table.concat(lines, '\n', math.max(1, #lines - MAX_RUNS + 1)), 'PX', ARGV[3])
return 1
