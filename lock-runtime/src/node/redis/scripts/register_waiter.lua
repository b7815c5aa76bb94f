-- Adds the caller to the list of the oldest waiters: `<oldest id> v1 <further ids>`. An id is `<start in ms>-<process>`.
-- Releases up to 0.1.4 write a bare id and compare the whole value with their own, so the version follows the oldest id.
-- Returns how many listed waiters are older than the caller, and how many ms after the ARGV[4]th of them it began to wait.
-- KEYS[1] waiters, ARGV[1] id, ARGV[2] TTL in milliseconds, ARGV[3] maximum length of the list
local value = redis.call('GET', KEYS[1]) or ''
local start, caller = string.match(ARGV[1], '(%d+)%-(%d+)')
local ids, ahead, max, front = {}, 0, tonumber(ARGV[3]), tonumber(ARGV[4])
for id, process in string.gmatch(string.match(value, '^%S+ v1 .*') or string.match(value, '^%S*'), '(%d+%-(%d+))') do
  -- One entry per process, so that the calls of a small fleet that gave up cannot fill the list.
  if process ~= caller and #ids < max then
    ids[#ids + 1] = id
    ahead = ahead + (id < ARGV[1] and 1 or 0)
  end
end
-- Only listed waiters renew the TTL, so the list expires if they are all gone.
if ahead < max then
  table.insert(ids, ahead + 1, ARGV[1])
  redis.call('SET', KEYS[1], ids[1] .. ' v1 ' .. table.concat(ids, ' ', 2, math.min(#ids, max)), 'PX', ARGV[2])
end
return {ahead, ahead >= front and start - string.match(ids[front], '%d+') or 0}
