-- Takes the lock as shared/take.lua does, unless the last-run record shows that the job is done.
-- Returns one of
--   {'granted', the fencing token that was stored before (0 if there was none), the record or '', its TTL in milliseconds}
--   {'done', the record, its TTL in milliseconds}
--   {'held', the owner of the lock}
--   {'ahead', by how many milliseconds the tick is later than the clock of this server}
--   {'unreadable'}
-- KEYS[1], KEYS[2] and ARGV[1] to ARGV[4] are those of shared/take.lua.
local record_key = KEYS[3]
-- The tick to run, with 20 digits.
local tick = ARGV[5]
-- For how many milliseconds after the start of its period a record counts, or 'always', or 'never' if an operator clears it.
local validity = ARGV[6]
-- For how many milliseconds the caller needs the record if the job is done.
local retention = ARGV[7]
-- By how many milliseconds the tick may be in the future. It is only given for a timestamp.
local max_ahead = ARGV[8]

if max_ahead then
  -- The user may lack the permission.
  local now = redis.pcall('TIME')
  local ahead = now[1] and tonumber(tick) - now[1] * 1000 or 0
  if ahead > tonumber(max_ahead) then
    return {'ahead', ahead}
  end
end
local is_clearing = validity == 'never'
local record = text_of(record_key)
local left = 0
local after_begin, order
if record then
  after_begin, order = read_record(record)
end
if record and not after_begin then
  if not is_clearing then
    return {'unreadable'}
  end
  record = false
end
if record then
  left = redis.call('PTTL', record_key)
  local counts = validity == 'always'
  local limit = tonumber(validity)
  if limit then
    -- A period can begin a little later than its run. If it begins much later, the clock of this server was set back.
    local since_begin = after_begin - left
    counts = since_begin < limit and since_begin > -limit / 4
  end
  local was_cleared = order.cleared == order.token
  if counts and not was_cleared and order.tick >= tick then
    -- Clients derive the age of a record from its TTL, so the two durations in it grow by as much as the TTL.
    local needed = tonumber(retention)
    local added = needed - left
    local head, after_success, rest = string.match(record, '^([^ ]*) %d+ (%d+)( .*)$')
    if left > 0 and added > needed / 16 and after_begin + after_success < 2 ^ 52 then
      local longer = head .. string.format(' %.0f %.0f', after_begin + added, after_success + added) .. rest
      -- After this first write, a server with full memory accepts the second one. If it rejects both, the job is still done.
      redis.pcall('PEXPIRE', record_key, digits(left))
      if redis.pcall('SET', record_key, longer, 'PX', retention).ok then
        record, left = longer, needed
      end
    end
    return {'done', record, left}
  end
end
-- An operator can clear a record even if the memory is full.
local stored = take(is_clearing)
if type(stored) ~= 'number' then
  return type(stored) == 'string' and {'held', stored} or stored
end
if record then
  -- The record may live longer than the fencing token of its run.
  stored = math.max(stored, tonumber(order.token))
end
return {'granted', stored, record or '', left}
