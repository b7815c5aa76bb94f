-- Updates the recent runs of a job, as RunList::apply does. It never shortens their TTL.
local MAX_RUNS, MAX_BYTES = 10, 4096
local runs_key = KEYS[1]
-- The line of a run or '', and whether that run has ended.
local line, has_ended = ARGV[1], ARGV[2] == '1'
-- The TTL in milliseconds, the header or '', and the id of the last success or ''.
local ttl, header, success = ARGV[3], ARGV[4], ARGV[5]
-- The line of an announcement or '', and whether the header's deadline counts from a success.
local announced, postpones = ARGV[6], ARGV[7] == '1'

local stored = redis.call('GET', runs_key) or ''
-- The value of a later version or another program stays.
if #stored + #header + #announced + #line >= MAX_BYTES or stored ~= '' and string.sub(stored, 1, 2) ~= '1 ' then
  return 0
end
local old_announced = string.match('\n' .. stored, '\n(1 @announced [^\n]*)') or ''
local others = string.gsub('\n' .. stored, '\n1 @announced [^\n]*', '')
-- A key that passes between a job and a leader forgets what it was.
local LEADER = '^1 @announced leader '
others = string.find(announced, LEADER) and '' or others
old_announced = line ~= '' and string.find(old_announced, LEADER) and '' or old_announced
local old_header = string.match(others, '^\n(1 @[^\n]*)') or ''
local old_runs = string.sub(others, #old_header + 2)

local kind, subject, overdue = string.match(header, '^1 @(%S+) (%S+) ?(%d*)')
local old_kind, old_subject, earlier = string.match(old_header, '^1 @(%S+) (%S+) ?(%d*)')
if old_kind == 'scheduled' and kind == 'scheduled' and line == '' then
  local is_postponed = postpones and (tonumber(earlier) or 0) < tonumber(overdue)
  header = subject == old_subject and not is_postponed and old_header or header
elseif old_kind == 'scheduled' or not old_kind and kind == 'after' and line == '' then
  header = old_header
elseif old_kind and kind == 'after' and subject ~= old_subject then
  old_runs = ''
elseif not old_kind and kind == 'after' and subject ~= '-' and not string.find(old_runs, '1 ' .. subject, 1, true) then
  -- These runs precede a success that they do not include.
  old_runs = ''
end

local id = string.match(line, '^1 (%S+)')
local runs, is_known, has_replaced = {}, false, announced ~= '' and old_announced ~= ''
for old in string.gmatch(old_runs, '[^\n]+') do
  local old_id = string.match(old, '^1 (%S+)')
  local new = old_id == success and string.gsub(old, '^(1 %S+ %S+ %S+ %S+ %S+) running ', '%1 succeeded ') or old
  if id and old_id == id then
    is_known = true
    -- The start of a run can arrive after its end.
    new = has_ended and line or new
  end
  has_replaced = has_replaced or new ~= old
  table.insert(runs, new)
end

if id and not is_known then
  table.insert(runs, line)
end
local kept = string.find(header, '^1 @after ') and 1 or MAX_RUNS
local last_runs = table.concat(runs, '\n', math.max(1, #runs - kept + 1))
local parts = {}
for _, part in ipairs({header, announced ~= '' and announced or old_announced, last_runs}) do
  parts[#parts + 1] = part ~= '' and part or nil
end
local updated = table.concat(parts, '\n')
if updated == '' then
  return 0
end

ttl = digits(math.max(tonumber(ttl), redis.call('PTTL', runs_key)))
local response = redis.pcall('SET', runs_key, updated, 'PX', ttl)
-- A server with full memory still records how a run that it knows has ended, and renews an announcement.
if response.err and has_replaced then
  force_set(runs_key, updated, ttl)
end
return response
