-- Deletes the mark of a point of no return, if its fencing token is in a range. An unreadable mark has the token 0.
-- KEYS[1] mark, ARGV[1] the smallest token, ARGV[2] the largest token
local mark = text_of(KEYS[1])
local token = mark and tonumber(string.match(mark, '^1 (%d+) %d+$') or '0')
if token and token >= tonumber(ARGV[1]) and token <= tonumber(ARGV[2]) then
  redis.call('DEL', KEYS[1])
end
return 0
