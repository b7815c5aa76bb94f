-- Returns the string under a key, false if there is none, and '' for a value of another type.
local function text_of(key)
  local value = redis.pcall('GET', key)
  if type(value) ~= 'table' then
    return value
  end
  return string.find(value.err, 'WRONGTYPE') and '' or redis.call('GET', key)
end
-- Formats a number for a command. Redis 7.2.0 to 7.2.4 would pass 900000000 as 9e+8, which is no integer.
local function digits(number)
  return string.format('%.0f', number)
end
-- Like SET, even if the memory is full. A server lets a script continue after its first write, and PEXPIRE needs no memory.
local function force_set(key, value, millis)
  if redis.pcall('SET', key, value, 'PX', millis).err then
    redis.call('PEXPIRE', key, millis)
    redis.call('SET', key, value, 'PX', millis)
  end
end
