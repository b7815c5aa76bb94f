-- A last-run record begins with three numbers. They have 20 digits each, so they compare as strings.
local function order_of(record)
  return {cleared = string.sub(record, 1, 20), tick = string.sub(record, 21, 40), token = string.sub(record, 41, 60)}
end
-- Returns `after_begin` and the `Order` of a last-run record, or nil. It accepts the same texts as Record::parse.
local function read_record(text)
  local TOKEN_LIMIT, MAX_TICK = '00009007000000000000', '18446744073709551615'
  local head = string.match(text, '^%d+')
  local after_begin, after_success, every = string.match(text, '^[^ ]* (%d+) (%d+) (%d+) ')
  if head and every and #head >= 60 and math.max(#after_begin, #after_success, #every) <= 18 then
    local order = order_of(head)
    if order.cleared < TOKEN_LIMIT and order.token < TOKEN_LIMIT and order.tick <= MAX_TICK then
      return tonumber(after_begin), order
    end
  end
end
