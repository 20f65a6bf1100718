-- Reads: LONGEST_OWNER, OWNER_RANGE_END, call, clock, last_token, shared_ownership.
-- Sets: busy.
--
-- What other clients may know about the holders of a lock. For a shared lock: about the one that
-- lasts longest, and how many others there are. `holder_value`: the value of an exclusive lock if
-- it is known, as ownership returns it.
local function busy(key, counter_key, holder_value)
  local kind = holder_value and 'string' or call('TYPE', key).ok
  if kind == 'none' then return {'absent'} end
  -- A counter that cannot count does not make the lock less busy.
  local ok, last = pcall(last_token, counter_key)
  last = ok and last or 0
  if kind == 'string' then
    holder_value = holder_value or call('GETRANGE', key, '0', OWNER_RANGE_END)
    if #holder_value > LONGEST_OWNER then holder_value = '' end
    return {'busy', holder_value, call('PTTL', key), last, 0}
  end
  local state = kind == 'zset' and shared_ownership(key, '') or 'conflict'
  if state == 'conflict' then return {'conflict', kind} end
  if state == 'absent' then return {'absent'} end
  local ms, longest = clock(), call('ZRANGE', key, -1, -1, 'WITHSCORES')
  local others = call('ZCOUNT', key, ms + 1, '+inf') - 1
  -- Dragonfly has Lua 5.4, and returns a float as another type than an integer.
  return {'busy', longest[1], math.floor(longest[2] - ms - 1), last, others}
end
