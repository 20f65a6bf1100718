-- Reads: call, clock.
-- Sets: each_holder.
--
-- A reply like that of `busy` for each holder of a lock, and whether the lock is a sorted set.
-- `held`: the reply of `busy`. `at_most`: how many holders to return, or -1 for all.
local function each_holder(key, held, at_most)
  if call('TYPE', key).ok == 'string' then return {held}, false end
  local ms, holders = clock(), {}
  local found = call('ZRANGEBYSCORE', key, ms + 1, '+inf', 'WITHSCORES', 'LIMIT', 0, at_most)
  for i = 1, #found, 2 do
    holders[#holders + 1] = {'busy', found[i], math.floor(found[i + 1] - ms - 1), held[4], 0}
  end
  return holders, true
end
