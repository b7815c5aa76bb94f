-- The kind of a result that an operator has cleared.
local CLEARED = 'c'
-- Returns the fencing token, the kind and the request of a stored result, or nil. It accepts the same texts as KeptResult::read.
local function read_result(text)
  local TOKEN_LIMIT = '00009007000000000000'
  local token, kind, request = string.match(text or '', '^1 (%d+) ([vnc]) ([^ ]*) ')
  if token and #token == 20 and token < TOKEN_LIMIT then
    return tonumber(token), kind, request
  end
end
-- Whether so many more bytes would fill this share of maxmemory. A server that reports no limit is never full.
local function is_full(bytes, share)
  local info = tostring(redis.pcall('INFO', 'memory'))
  local used, most = string.match(info, '\nused_memory:(%d+)'), string.match(info, '\nmaxmemory:([1-9]%d*)')
  return used and most and used + bytes > most * share
end
