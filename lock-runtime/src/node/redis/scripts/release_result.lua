-- Stores a result, unless this node has a larger fencing token (the accept rule of Paxos), and releases the lock.
-- Returns NOT_STORED, or the response of shared/free.lua, plus WITHOUT_VALUE if the memory was too full for the value.
-- It adds `missing` to each of these.
local NOT_STORED, WITHOUT_VALUE = 0, 2
-- A result that needs at most this many bytes is stored without a look at the free memory.
local SMALL = 1024
-- A result begins with `1 <fencing token> `.
local TOKEN_START, TOKEN_END = 3, 22

local lock_key, fence_key, result_key, waiters_key = KEYS[1], KEYS[2], KEYS[3], KEYS[4] or ARGV[5]
local caller, proposed, result_ttl = ARGV[1], ARGV[2], ARGV[3]
-- Whether a majority already has the result, so that it is stored despite a larger fencing token.
local is_chosen = ARGV[4] == '1'
-- Whether the lock stays held unless the result is stored.
local keeps_lock = ARGV[4] == '2'

local owner = redis.call('GET', lock_key)
-- The usual case in fewer steps: the holder with the latest fencing token stores a small first result.
if owner == caller and #proposed <= SMALL
  and tonumber(string.sub(proposed, TOKEN_START, TOKEN_END)) == tonumber(redis.pcall('GET', fence_key))
then
  local response = redis.pcall('SET', result_key, proposed, 'NX', 'PX', result_ttl)
  if response and response.ok then
    return free(owner, waiters_key)
  end
end
local result, before = proposed, text_of(result_key)
local token, _, request = read_result(result)
local stored = before and read_result(before) or 0
if token and token > stored and (is_chosen or token >= (tonumber(text_of(fence_key) or '') or 0)) then
  -- A node that is almost out of memory only stores that the function has succeeded, and only if it granted the lock.
  local growth = #result - #(before or '')
  if (growth > SMALL or growth > 0 and owner ~= caller) and is_full(growth, 0.9) then
    result = owner == caller and string.sub(result, 1, TOKEN_END) .. ' n ' .. request .. ' the lock nodes were full'
  end
  if result then
    -- A result outlives the one that it replaces, which an unreachable node may still have.
    local left = stored > 0 and redis.call('PTTL', result_key) or 0
    force_set(result_key, result, left > tonumber(result_ttl) and digits(left) or result_ttl)
    stored = token
  end
elseif token == stored then
  rewrite(result_key, result_ttl)
end
if keeps_lock and owner == caller and stored ~= token then
  return NOT_STORED
end
local released = free(owner, waiters_key)
if stored ~= token then
  return NOT_STORED + missing(owner)
end
return (result == proposed and released or released + WITHOUT_VALUE) + missing(owner)
