-- Reads: MARK, RECHECK, WOKEN, admit, arrival, busy, call, check_permissions, checks_permissions,
--   clock, count_holders, counter_key, counter_ttl, early_set_reply, enqueue, expire_with_last,
--   last_token, limit, lock, may_queue, owner, ownership, predecessor, publish, queue,
--   reply_or_error, reserve, tokens, ttl, waiter.
-- Sets: nothing.
--
-- Takes a lock in all cases that the earlier parts have left open, or queues the waiter.
--
-- SET NX takes a free lock before the counter is read, which saves a command. If counting fails,
-- the entry is deleted again. No other client sees it meanwhile, because a script runs alone.
-- Scripts do not roll back, so every error after the SET must reach the DEL at the end.

local limit = tonumber(limit)
-- The holders of a shared lock have the same token.
local tokens = limit == 1 and tonumber(tokens) or 1
local wake = counter_key:sub(1, -#'fence' - 1) .. 'wake'
local is_unordered = checks_permissions and queue and not may_queue(wake)
local queue = not is_unordered and queue

-- The reply to the last SET NX: see acquire_free.lua.
local set_reply = early_set_reply
-- Whether this run has written an entry, and whether other holders have entries in the same key.
local has_entry = set_reply and set_reply.ok
local shares_key = false

local function leave_queue()
  if waiter ~= '' then redis.pcall('ZREM', queue, waiter, '!' .. waiter) end
end

-- Adds an entry to a shared lock. `expires_at` is in ms. Then the key needs another expiry.
local function add_entry(expires_at, its_limit)
  local text = string.format('%.0f', expires_at)
  call('ZADD', lock, 0, MARK, its_limit, '#' .. owner, text, owner)
end

-- The token of the present holders, or a new one.
local function token_of_period(other_holders)
  if other_holders == 0 then return reserve(counter_key, tokens, counter_ttl) end
  local last, problem = last_token(counter_key)
  if not last then return {'counter', problem} end
  if last == 0 then return reserve(counter_key, tokens, counter_ttl) end
  -- This holder may outlast the others.
  local left = call('PTTL', counter_key)
  if left >= 0 and left < tonumber(counter_ttl) then call('PEXPIRE', counter_key, counter_ttl) end
  return {'granted', last, last}
end

-- Whether the caller is a reader or a semaphore's waiter for which the queue keeps room. It need
-- not look at the waiters before it then, which would take long in a crowd.
local function is_woken()
  if limit == 1 or waiter == '' then return false end
  local expires_at = redis.pcall('ZSCORE', queue, '!' .. waiter)
  return (tonumber(expires_at) or 0) % 1 == WOKEN
end

-- Takes the lock if it has room for the caller and for all waiters before it.
local function take(ms)
  -- An earlier copy of the request got the lock.
  if limit ~= 1 and ownership(lock, owner) == 'held' then return end
  local holders, their_limit = count_holders(lock, ms)
  if holders >= math.min(limit, their_limit) then return end
  local must_look = queue and not is_woken()
  if must_look then
    -- Without a queue that works, there is no order.
    local before = arrival ~= '' and arrival or nil
    local ok, admitted, admitted_limit =
      pcall(admit, queue, publish, wake, holders, their_limit, ms, '0', waiter, before)
    if ok and admitted >= math.min(limit, admitted_limit) then return end
  end
  if limit == 1 then
    set_reply = redis.pcall('SET', lock, owner, 'NX', 'PX', ttl)
    has_entry = set_reply and set_reply.ok
    if has_entry then leave_queue() end
    return has_entry and reserve(counter_key, tokens, counter_ttl)
  end
  local reply = token_of_period(holders)
  if reply[1] ~= 'granted' then return reply end
  has_entry = true
  shares_key = holders > 0
  add_entry(ms + 1 + ttl, limit)
  expire_with_last(lock)
  leave_queue()
  if must_look and arrival ~= '' then
    -- No release has woken this waiter, so the waiters behind it may not know of the room either.
    pcall(admit, queue, publish, wake, holders + 1, math.min(limit, their_limit), ms, '0')
  end
  return reply
end

-- Replaces the predecessor's entry with one for the owner.
local function take_over()
  local state, _, expires_at = ownership(lock, predecessor)
  if state ~= 'held' then return end
  if not expires_at then
    local reply = reserve(counter_key, tokens, counter_ttl)
    if reply[1] == 'granted' then call('SET', lock, owner, 'PX', ttl) end
    return reply
  end
  local ms, its_limit = clock(), call('ZSCORE', lock, '#' .. predecessor)
  local reply = token_of_period(count_holders(lock, ms) - 1)
  if reply[1] == 'granted' then
    -- In this order, because adding can fail.
    add_entry(ms + 1 + ttl, its_limit)
    call('ZREM', lock, predecessor, '#' .. predecessor)
    expire_with_last(lock)
  end
  return reply
end

-- When the next attempt makes sense, although no wake-up comes (ms): when an entry of a shared lock
-- ends, or after RECHECK.
local function recheck(state, holder_value, ms)
  if state == 'absent' or holder_value or call('TYPE', lock).ok ~= 'zset' then return RECHECK end
  local next = call('ZRANGEBYSCORE', lock, ms + 1, '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2]
  return math.min(next - ms, RECHECK)
end

-- The reply to a caller that must wait. acquire_busy.lua builds the same. `holder_value`: see
-- ownership.
local function wait(state, holder_value)
  local reply = state == 'absent' and {'busy', '', -1, 0, 0}
    or busy(lock, counter_key, holder_value)
  if not queue or reply[1] ~= 'busy' then return reply end
  local ms, us = clock()
  reply[#reply + 1] = math.floor(recheck(state, holder_value, ms))
  return enqueue(reply, ms, us)
end

local function acquire()
  if checks_permissions then check_permissions(wake) end
  if predecessor == '' and set_reply == nil then
    -- Without a clock there are neither queues nor shared locks.
    local reply = take((queue or limit ~= 1) and clock() or 0)
    if reply then return reply end
  elseif has_entry then
    return reserve(counter_key, tokens, counter_ttl)
  end

  -- The lock is held, perhaps by this owner through an earlier copy of the request. The entry is
  -- read also if SET was refused (out of memory, for example), because "not applied" must be true
  -- for the earlier copy as well.
  local state, kind, _, holder_value = ownership(lock, owner)
  if state == 'held' then
    -- A replica has this entry if its primary has granted the same attempt, and must not grant it
    -- too. The key exists, so this write changes nothing.
    local write = redis.pcall('SET', lock, owner, 'NX', 'PX', ttl)
    if type(write) == 'table' and write.err and write.err:find('READONLY') then
      return {'left', 'SET', write.err}
    end
    local last = last_token(counter_key)
    if not last or last < tokens then return {'unnumbered'} end
    return {'granted', last - tokens + 1, last}
  end
  if state == 'conflict' then return {'conflict', kind} end
  if state == 'absent' then
    if set_reply then return {'failed', 'SET', set_reply.err} end
    if predecessor ~= '' then return {'absent'} end
  end
  return predecessor ~= '' and take_over() or wait(state, holder_value)
end

local reply = reply_or_error(acquire)
if has_entry and reply[1] ~= 'granted' then
  local undone = shares_key and redis.pcall('ZREM', lock, owner, '#' .. owner)
    or redis.pcall('DEL', lock)
  if type(undone) == 'table' then reply = {'left', 'DEL', undone.err} end
end
if predecessor ~= '' and reply[1] == 'granted' then
  -- The holder needs the limit that it has inherited, to reclaim its entry after a restart.
  local is_exclusive = redis.pcall('TYPE', lock).ok == 'string'
  reply[4] = is_exclusive and 1 or tonumber(redis.pcall('ZSCORE', lock, '#' .. owner))
end
if is_unordered then return {'unordered', reply} end
return reply
