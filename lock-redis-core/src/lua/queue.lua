-- Reads: MIN_ARRIVAL, WOKEN, scan_budget.
-- Sets: admit, scan_budget.
--
-- The wait queue of a lock: waiters are served in the order of their first attempts. It is a sorted
-- set with two members for each waiter, and expires with the last waiter.
--
--   member                 score
--   LIMIT:CLIENT.NUMBER    the waiter's arrival (us), which is above MIN_ARRIVAL
--   !LIMIT:CLIENT.NUMBER   the time until which it counts as alive (ms), plus WOKEN if it was woken
--   window                 once for the queue: a time (ms), see serve.lua
--   ?WAITER ..             once for the queue: SLOT_SCORE, see parked.lua
--
-- All leading waiters for which the lock has room are woken together. Their room is kept until they
-- take it or count as dead. A waiter tries again after RECHECK at the latest, and each attempt says
-- how long it counts as alive. A waiter that was removed gets its place back with its next attempt,
-- which has its arrival.

-- Wakes the leading waiters for which the lock has room, and removes those that are dead or do not
-- listen. The lock has `holders`, whose smallest limit is `limit`. The waiters send their attempts
-- after `delay` (ms, as text). An attempt passes its own waiter as `caller`, and its arrival, so
-- that only the waiters ahead of it count.
--
-- Returns `holders` and `limit` as they will be when the woken waiters hold the lock; `limit` is 0
-- if a waiter does not fit. The third result is whether a waiter is alive.
local function admit(queue, publish, wake, holders, limit, ms, delay, caller, arrival)
  -- Not that of prelude.lua, which a release defines later.
  local call = redis.call
  local admitted = 0
  local waiters, i = {}, 0
  while true do
    i = i + 1
    if not waiters[i] then
      -- Each call returns twice as many as the one before.
      waiters, i = call('ZRANGEBYSCORE', queue, MIN_ARRIVAL, arrival or '+inf',
        'LIMIT', tostring(admitted), tostring(admitted + 1)), 1
    end
    local waiter = waiters[i]
    if not waiter or waiter == caller then return holders, limit, admitted > 0 end
    -- The further waiters may be alive.
    if scan_budget <= 0 then return holders, 0, admitted > 0 end
    scan_budget = scan_budget - 1

    local alive = '!' .. waiter
    local its_limit, client, number = waiter:match('^(%d+):([^.]*)%.(%d+)$')
    local expires_at = tonumber(its_limit and call('ZSCORE', queue, alive) or 0)
    local fits = expires_at > ms and holders < math.min(limit, tonumber(its_limit))
    local is_woken = fits and expires_at % 1 == WOKEN
    if expires_at > ms and not is_woken then
      local message = number .. ' ' .. (fits and delay or 'ping')
      local heard = redis.pcall(publish, wake .. ':' .. client, message)
      if type(heard) == 'number' and heard > 0 then
        if not fits then return holders, 0, true end
        call('ZADD', queue, expires_at + WOKEN, alive)
        is_woken = true
      end
    end
    if is_woken then
      holders, limit, admitted = holders + 1, math.min(limit, tonumber(its_limit)), admitted + 1
      if holders >= limit then return holders, limit, true end
    else
      call('ZREM', queue, waiter, alive)
    end
  end
end
