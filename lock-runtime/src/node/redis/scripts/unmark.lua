-- Deletes an in-doubt marker, if its fencing token is in a range. An unreadable marker has the token 0.
-- KEYS[1] marker, ARGV[1] the smallest token, ARGV[2] the largest token
local marker = text_of(KEYS[1])
local token = marker and tonumber(string.match(marker, '^1 (%d+) %d+$') or '0')
if token and token >= tonumber(ARGV[1]) and token <= tonumber(ARGV[2]) then
  redis.call('DEL', KEYS[1])
end
return 0
