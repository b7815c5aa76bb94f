-- Pauses a lock or ends its pause, for an operator. Returns the key's value or nil, and its TTL in milliseconds.
-- ARGV[1] milliseconds until the pause ends, ARGV[2] '1' to shorten an existing pause, instead of writing one
local PAUSE = 'forced:paused'
local lock_key, millis = KEYS[1], tonumber(ARGV[1])
-- This fails for a value of another type, which is no lock and must stay.
local owner = redis.call('GET', lock_key)
if ARGV[2] ~= '1' then
  -- An earlier pause or a holder's lease can be longer, even than the `max_ttl` that the operator has configured.
  force_set(lock_key, PAUSE, digits(math.max(millis, redis.call('PTTL', lock_key))))
elseif owner == PAUSE then
  local remaining = redis.call('PTTL', lock_key)
  if remaining < 0 or remaining > millis then
    redis.call('PEXPIRE', lock_key, digits(millis))
  end
end
return {redis.call('GET', lock_key), redis.call('PTTL', lock_key)}
