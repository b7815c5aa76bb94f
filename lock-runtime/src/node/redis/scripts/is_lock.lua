-- Returns 1 if KEYS[1] is a short string that expires, and no voting record. Other values stay on the server, because they can
-- be very large.
-- ARGV[1] '1' if the key is named like a voting record
local RUN_ID_DIGITS = 40
if redis.call('PTTL', KEYS[1]) < 0 then
  return 0
end
local owner = redis.pcall('GET', KEYS[1])
if type(owner) ~= 'string' or #owner > 512 then
  return 0
end
-- A voting record begins with a run_id, which is longer than the random part of an owner token.
local is_voting_record = ARGV[1] == '1' and #string.match(owner, '^%x*') >= RUN_ID_DIGITS
return is_voting_record and 0 or 1
