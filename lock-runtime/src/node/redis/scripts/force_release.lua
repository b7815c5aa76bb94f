-- Takes the lock from its owner, for an operator. It replaces the owner token with a tombstone, which stays for as long as the
-- owner may use the lock. The tombstone makes the owner's renewals fail, and the owner's release deletes it.
-- Returns the owner or nil, and the TTL of the tombstone in milliseconds.
local TOMBSTONE_PREFIX = 'forced:'
local lock_key = KEYS[1]
-- The TTL of the tombstone in milliseconds if the lock is free or has no TTL.
local default_ttl = tonumber(ARGV[1])
-- An owner that must not get the lock back, or nothing. If it is given, there is always a tombstone, with at least default_ttl.
local revoked_owner = ARGV[2]

local owner = redis.call('GET', lock_key)
local remaining = redis.call('PTTL', lock_key)
if not owner and not revoked_owner then
  return {false, 0}
end
if not owner or remaining == -1 then
  remaining = default_ttl
elseif revoked_owner then
  remaining = math.max(remaining, default_ttl)
end
remaining = math.max(remaining, 1)
local tombstone = owner or revoked_owner
if string.sub(tombstone, 1, #TOMBSTONE_PREFIX) ~= TOMBSTONE_PREFIX then
  tombstone = TOMBSTONE_PREFIX .. tombstone
end
force_set(lock_key, tombstone, digits(remaining))
return {owner, remaining}
