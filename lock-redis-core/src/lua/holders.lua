-- Reads: UNLIMITED, call, is_shared, scan_budget.
-- Sets: count_holders, scan_budget.
--
-- Returns the number of holders of a lock, and the smallest of their limits. Removes the expired
-- entries of a shared lock. If there are too many, the limits of some still count, until the next
-- run removes them.
local function count_holders(key, ms)
  local kind = call('TYPE', key).ok
  if kind == 'none' then return 0, UNLIMITED end
  if kind ~= 'zset' or not is_shared(key) then return 1, 1 end
  local expired = call('ZRANGEBYSCORE', key, UNLIMITED + 1, ms, 'LIMIT', 0, scan_budget)
  scan_budget = scan_budget - #expired
  for _, owner in ipairs(expired) do
    call('ZREM', key, owner, '#' .. owner)
  end
  local holders = call('ZCOUNT', key, ms + 1, '+inf')
  if holders == 0 then
    call('DEL', key)
    return 0, UNLIMITED
  end
  -- The member after MARK has the smallest limit.
  return holders, tonumber(call('ZRANGE', key, 1, 1, 'WITHSCORES')[2])
end
