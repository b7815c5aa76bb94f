-- Stores a last-run record, unless there is a later one, and releases the lock.
-- Returns 0 if the record is not stored, and otherwise the response of shared/free.lua. It adds `missing` to both.
local record_key, record, record_ttl = KEYS[2], ARGV[2], ARGV[3]
local waiters_key = KEYS[3] or ARGV[4]

-- The same rule as Order::replaces.
local function replaces(new, old)
  local is_later = new.tick .. new.token > old.tick .. old.token
  return new.cleared >= old.token or new.token > old.cleared and is_later
end

local stored = text_of(record_key)
local is_stored = stored == record
if not stored or not read_record(stored) or replaces(order_of(record), order_of(stored)) then
  force_set(record_key, record, record_ttl)
  is_stored = true
elseif is_stored then
  rewrite(record_key, record_ttl)
end
local owner = redis.call('GET', KEYS[1])
local released = free(owner, waiters_key)
return (is_stored and released or 0) + missing(owner)
