-- Updates the recent runs of a job, as RunList::apply does. It never shortens their TTL.
local MAX_RUNS, MAX_BYTES = 10, 4096
local runs_key = KEYS[1]
-- The line of a run or '', and whether that run has ended.
local line, has_ended = ARGV[1], ARGV[2] == '1'
-- The TTL in milliseconds, the header or '', and the id of the last success or ''.
local ttl, header, success = ARGV[3], ARGV[4], ARGV[5]

local stored = redis.call('GET', runs_key) or ''
-- The value of a later version or another program stays.
if #stored + #header + #line >= MAX_BYTES or stored ~= '' and string.sub(stored, 1, 2) ~= '1 ' then
  return 0
end
local old_header = string.match(stored, '^1 @[^\n]*') or ''
local old_runs = string.sub(stored, #old_header + 1)

local kind, subject = string.match(header, '^1 @(%S+) (%S+)')
local old_kind, old_subject = string.match(old_header, '^1 @(%S+) (%S+)')
if old_kind == 'scheduled' and kind == 'scheduled' then
  header = subject == old_subject and old_header or header
elseif old_kind == 'scheduled' then
  header = old_header
elseif old_kind and kind == 'after' and subject ~= old_subject then
  old_runs = ''
elseif not old_kind and kind == 'after' and subject ~= '-' and not string.find(old_runs, '1 ' .. subject, 1, true) then
  -- These runs precede a success that they do not include.
  old_runs = ''
end

local id = string.match(line, '^1 (%S+)')
local runs, is_known, has_replaced = {}, false, false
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
local keeps_latest = id and string.find(header, '^1 @after ')
local kept = keeps_latest and 1 or MAX_RUNS
local last_runs = table.concat(runs, '\n', math.max(1, #runs - kept + 1))
local updated = header .. (header ~= '' and last_runs ~= '' and '\n' or '') .. last_runs
if updated == '' then
  return 0
end

ttl = digits(math.max(tonumber(ttl), redis.call('PTTL', runs_key)))
local response = redis.pcall('SET', runs_key, updated, 'PX', ttl)
-- A server with full memory still records how a run that it knows has ended.
if response.err and has_replaced then
  force_set(runs_key, updated, ttl)
end
return response
