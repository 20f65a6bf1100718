-- Reads: MIN_ARRIVAL, SLOT_SCORE, publish.
-- Sets: pass_on.
--
-- Parked attempts, with which one round trip lies between two exclusive holders.
--
-- 1. A release calls the second waiter: it publishes `NUMBER next`, and the queue gets the member
--    `?WAITER`, the slot.
-- 2. That waiter sends an attempt. enqueue.lua appends `UNTIL TTL COUNTER_TTL TOKENS NONCE OWNER`
--    to the slot. Any other busy attempt of that waiter removes the slot, so a call allows one
--    parking.
-- 3. The next release grants the lock, and publishes `NUMBER granted NONCE TOKEN`.

-- Returns the number of receivers, or nothing if the waiter is not exclusive.
local function notify(wake, waiter, message)
  local client, number = waiter:match('^1:([^.]*)%.(%d+)$')
  return client and tonumber(redis.pcall(publish, wake .. ':' .. client, number .. ' ' .. message))
end

-- Grants the free lock to the attempt in `slot`, if it is that of the `first` waiter.
local function grant(lock, queue, counter_key, wake, us, slot, first)
  local call, ms = redis.call, us / 1000
  local waiter, expires_at, ttl, counter_ttl, tokens, nonce, owner =
    slot:match('^%?(%S+) (%d+) (%d+) (%d+) (%d+) (%d+) (.*)$')
  if waiter ~= first or tonumber(expires_at) < ms then return end
  if tonumber(call('ZSCORE', queue, 'window') or 0) <= ms then return end
  -- An unusual counter is left to the waiter's next attempt.
  local last = redis.pcall('GET', counter_key)
  if (tonumber(last or 0) or us) >= us then return end
  -- Before the grant, which must not be undone: PUBLISH counts no receivers at other nodes.
  if (notify(wake, waiter, 'ping') or 0) == 0 then return end
  call('SET', counter_key, string.format('%.0f', us + tokens - 1), 'PX', counter_ttl)
  if not call('SET', lock, owner, 'NX', 'PX', ttl) then return end
  call('ZREM', queue, waiter, '!' .. waiter)
  notify(wake, waiter, string.format('granted %s %.0f', nonce, us))
  return true
end

-- Steps 3 and 1 for a lock that was released. Returns whether it has granted the lock.
local function pass_on(lock, queue, counter_key, wake, us)
  local slot = redis.call('ZRANGEBYSCORE', queue, SLOT_SCORE, SLOT_SCORE)[1]
  if slot then redis.call('ZREM', queue, slot) end
  local waiters = redis.call('ZRANGEBYSCORE', queue, MIN_ARRIVAL, '+inf', 'LIMIT', '0', '2')
  if not (counter_key and waiters[1] and waiters[1]:find('^1:')) then return end
  local is_granted = slot and grant(lock, queue, counter_key, wake, us, slot, waiters[1])
  if waiters[2] and (notify(wake, waiters[2], 'next') or 0) > 0 then
    redis.call('ZADD', queue, SLOT_SCORE, '?' .. waiters[2])
  end
  return is_granted
end
