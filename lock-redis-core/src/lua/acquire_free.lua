-- Reads: MIN_ARRIVAL, counter_key, counter_ttl, is_fast_path, lock, owner, queue, take_free, ttl,
--   waiter.
-- Sets: early_set_reply, first_waiter.
--
-- Grants a fast-path attempt if the lock is free and no other waiter is ahead of the caller.

-- The reply to SET NX: a table with `ok` if the entry was written, a table with `err`, or false if
-- the key exists. It is nil if acquire.lua still has to try.
local early_set_reply
-- The first waiter in the queue. Only a fast-path attempt of a waiter reads it.
local first_waiter

if is_fast_path then
  local has_place = waiter ~= ''
  -- As in admit. Without a queue that works, there is no order.
  first_waiter = queue and has_place
    and redis.pcall('ZRANGEBYSCORE', queue, MIN_ARRIVAL, '+inf', 'LIMIT', '0', '1')[1]
  if not first_waiter or first_waiter == waiter then
    -- A caller without a place is behind all waiters, so its queue must be empty.
    local set_reply, token =
      take_free(lock, counter_key, not has_place and queue, owner, 'PX', ttl, counter_ttl)
    local has_entry = set_reply and set_reply.ok
    if has_entry and first_waiter then redis.pcall('ZREM', queue, waiter, '!' .. waiter) end
    if token then return 'granted ' .. token end
    -- For a waiter, acquire.lua removes the expired entries of a shared lock, and tries again.
    if has_entry or not has_place then early_set_reply = set_reply end
  end
end
