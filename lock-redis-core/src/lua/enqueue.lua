-- Reads: SLOT_SCORE, arrival, counter_ttl, keep_queue, owner, queue, tokens, ttl, wait_terms,
--   waiter.
-- Sets: enqueue.
--
-- Gives the waiter its place in the queue. Parks the attempt if the waiter was called, or withdraws
-- a parked one: see parked.lua. `ms`, `us`: the server's clock.
--
-- Returns the script's reply, which usually is `busy_reply` with the arrival appended. A caller
-- without a name only learns its arrival, and enters with its next attempt. If the queue cannot be
-- written, the arrival is '', and the caller waits without a place.
local function enqueue(busy_reply, ms, us)
  local ARRIVAL_FIELD = 7
  local arrival = arrival ~= '' and arrival or string.format('%.0f', us)
  busy_reply[ARRIVAL_FIELD] = arrival
  if waiter == '' then return busy_reply end
  local try = redis.pcall
  local max_silence, park_for, nonce = wait_terms:match('^(%d+) ?(%d*) ?(%d*)')
  max_silence = tonumber(max_silence)

  -- One command finds the slot, which has the lowest score, and some dead waiters. While a lock is
  -- held for long, nothing else removes those.
  local MAX_FOUND = '11'
  local slot
  for _, member in ipairs(try('ZRANGEBYSCORE', queue, SLOT_SCORE, ms, 'LIMIT', '0', MAX_FOUND)) do
    local called = member:match('^%?(%S+)')
    if not called then
      try('ZREM', queue, member, member:sub(2))
    elseif called == waiter then
      slot = member
    end
  end
  local entered = try('ZADD', queue, arrival, waiter, ms + max_silence, '!' .. waiter)
  if type(entered) ~= 'number' then busy_reply[ARRIVAL_FIELD] = '' end
  pcall(keep_queue, queue, max_silence)
  if not slot then return busy_reply end

  -- The reply must not be busy while a release can still grant a parked copy of this attempt.
  local removed = try('ZREM', queue, slot)
  if type(removed) == 'table' then return {'failed', 'ZREM', removed.err} end
  if slot ~= '?' .. waiter or nonce == '' or counter_ttl == '' then return busy_reply end
  local terms = string.format(' %.0f %s %s %s %s ', ms + park_for, ttl, counter_ttl, tokens, nonce)
  return try('ZADD', queue, SLOT_SCORE, slot .. terms .. owner) == 1 and {'parked'} or busy_reply
end
