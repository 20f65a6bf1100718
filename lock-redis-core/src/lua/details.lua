-- Reads: MIN_ARRIVAL, busy, call, clock, each_holder, read_each, refusal.
-- Sets: nothing.
--
-- Returns the holders and the waiters of each lock. Reads only. KEYS: see read_each.lua. ARGV:
-- 'clock' if the script may read the server's clock; the number of locks, if there are several.
--
-- The reply for a lock is `details NOW HOLDERS WAITERS ITEM..`: the time (us) or 0, how many
-- further holders there are, and how many further waiters, or -1 if the queue is not known. An item
-- is a reply busy with the holder's limit behind it, or `waiter LIMIT ARRIVAL`.
local may_read_clock = ARGV[1] == 'clock'

-- The server does nothing else while it looks at the holders and waiters.
local MAX_LISTED = 1000

-- The waiters that are alive, and how many were not looked at. queue.lua describes the queue.
local function each_waiter(queue)
  if refusal('ZRANGEBYSCORE', queue, 0, 0) then return end
  local ms, waiters = clock(), {}
  local found =
    call('ZRANGEBYSCORE', queue, MIN_ARRIVAL, '+inf', 'WITHSCORES', 'LIMIT', 0, MAX_LISTED)
  for i = 1, #found, 2 do
    local limit = tonumber(found[i]:match('^(%d+):'))
    if limit and tonumber(call('ZSCORE', queue, '!' .. found[i]) or 0) > ms then
      waiters[#waiters + 1] = {'waiter', limit, math.floor(tonumber(found[i + 1]))}
    end
  end
  if #found < 2 * MAX_LISTED then return waiters, 0 end
  return waiters, math.floor(call('ZCARD', queue) / 2) - MAX_LISTED
end

local function details(lock, counter_key, queue)
  local held, reply = busy(lock, counter_key), {'details', 0, 0, -1}
  if held[1] == 'busy' then
    local holders, is_set = each_holder(lock, held, MAX_LISTED)
    reply[3] = held[5] + 1 - #holders
    for _, holder in ipairs(holders) do
      holder[6] = is_set and tonumber(call('ZSCORE', lock, '#' .. holder[2]) or 0) or 1
      reply[#reply + 1] = holder
    end
  elseif held[1] ~= 'absent' then
    return held
  end
  -- The holders are known also without the right to the clock or to the queue.
  if may_read_clock then
    local ok, _, us = pcall(clock)
    if ok then reply[2] = math.floor(us) end
  end
  if queue then
    local ok, waiters, more = pcall(each_waiter, queue)
    if ok and waiters then
      reply[4] = more
      for _, waiter in ipairs(waiters) do reply[#reply + 1] = waiter end
    end
  end
  return reply
end

return read_each(tonumber(ARGV[2] or 1), details)
