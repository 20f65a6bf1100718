-- Reads: MARK, RECHECK, SLOT_SCORE, WOKEN, admit, answer, arrival, busy, call, check, clock, count,
--   expire_with_last, fence, from, keep, keep_queue, last_token, least, limit, lock, look, made,
--   max_silence, may_queue, me, nonce, owner, ownership, park_for, publish, queue, reserve, taken,
--   tokens, ttl, wake.
-- Sets: arrival, count, least, made, queue, taken.
--
-- Takes a lock in all cases that acquire_free.lua has left open, or queues the waiter.
--
-- SET NX takes a free lock before the counter is read, which saves a command. If counting fails,
-- the entry is deleted again. No other client sees it meanwhile, because a script runs alone.
-- Scripts do not roll back, so every error after the SET must reach the DEL at the end.

local function leave_queue()
  if me ~= '' then redis.pcall('ZREM', queue, me, '!' .. me) end
end

-- Adds an entry to a shared lock. `ends`: when it ends (ms). Then the key needs another expiry.
local function add_entry(ends, its_limit)
  local text = string.format('%.0f', ends)
  call('ZADD', lock, 0, MARK, its_limit, '#' .. owner, text, owner)
end

-- The token of the present holders, or a new one.
local function token_of_period()
  if count == 0 then return reserve(fence, tokens, keep) end
  local last, problem = last_token(fence)
  if not last then return {'counter', problem} end
  if last == 0 then return reserve(fence, tokens, keep) end
  -- This holder may outlast the others.
  local left = call('PTTL', fence)
  if left >= 0 and left < tonumber(keep) then call('PEXPIRE', fence, keep) end
  return {'granted', last, last}
end

-- Whether the caller is a reader or a semaphore's waiter for which the queue keeps room. It need
-- not look at the waiters before it then, which would take long in a crowd.
local function is_woken()
  if limit == 1 or me == '' then return false end
  local ends = redis.pcall('ZSCORE', queue, '!' .. me)
  return (tonumber(ends) or 0) % 1 == WOKEN
end

-- Takes the lock if it has room for the caller and for all waiters before it.
local function take(ms)
  -- An earlier copy of the request got the lock.
  if limit ~= 1 and ownership(lock, owner) == 'held' then return end
  look(lock, ms)
  if count >= math.min(limit, least) then return end
  local must_look = queue and not is_woken()
  if must_look then
    -- Without a queue that works, there is no order.
    local before = arrival ~= '' and arrival or nil
    local ok, holders, lowest = pcall(admit, queue, publish, wake, ms, '0', me, before)
    if ok and holders >= math.min(limit, lowest) then return end
  end
  if limit == 1 then
    taken = redis.pcall('SET', lock, owner, 'NX', 'PX', ttl)
    made = taken and taken.ok
    if made then leave_queue() end
    return made and reserve(fence, tokens, keep)
  end
  local reply = token_of_period()
  if reply[1] ~= 'granted' then return reply end
  made = true
  add_entry(ms + 1 + ttl, limit)
  expire_with_last(lock)
  leave_queue()
  if must_look and arrival ~= '' then
    -- No release has woken this waiter, so the waiters behind it may not know of the room either.
    count, least = count + 1, math.min(limit, least)
    pcall(admit, queue, publish, wake, ms, '0')
  end
  return reply
end

-- Makes owner the successor of `from`.
local function take_over()
  local state, _, ends = ownership(lock, from)
  if state ~= 'held' then return end
  if not ends then
    local reply = reserve(fence, tokens, keep)
    if reply[1] == 'granted' then call('SET', lock, owner, 'PX', ttl) end
    return reply
  end
  local ms, its_limit = clock(), call('ZSCORE', lock, '#' .. from)
  look(lock, ms)
  count = count - 1
  local reply = token_of_period()
  if reply[1] == 'granted' then
    -- In this order, because adding can fail.
    add_entry(ms + 1 + ttl, its_limit)
    call('ZREM', lock, from, '#' .. from)
    expire_with_last(lock)
  end
  return reply
end

-- When the next attempt makes sense, although no wake-up comes (ms): when an entry of a shared lock
-- ends, or after RECHECK.
local function recheck(state, head, ms)
  if state == 'absent' or head or call('TYPE', lock).ok ~= 'zset' then return RECHECK end
  local next = call('ZRANGEBYSCORE', lock, ms + 1, '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2]
  return math.min(next - ms, RECHECK)
end

-- Parks the attempt if its waiter was called, or withdraws a parked one: see parked.lua.
local function park(ms)
  local slot = redis.pcall('ZRANGEBYSCORE', queue, SLOT_SCORE, SLOT_SCORE)[1]
  if not slot or slot:match('^%?(%S+)') ~= me then return end
  call('ZREM', queue, slot)
  if slot ~= '?' .. me or nonce == '' or keep == '' then return end
  local terms = string.format(' %.0f %s %s %d %s ', ms + park_for, ttl, keep, tokens, nonce)
  return redis.pcall('ZADD', queue, SLOT_SCORE, slot .. terms .. owner) == 1
end

-- The answer to a waiter. With a place it enters the queue. Without one it learns its arrival, and
-- enters with the next attempt. If the queue cannot be written, it waits without a place. `head`:
-- see ownership.
local function wait(state, head)
  local reply = state == 'absent' and {'busy', '', -1, 0, 0} or busy(lock, fence, head)
  if not queue or reply[1] ~= 'busy' then return reply end
  local ms, us = clock()
  if arrival == '' then arrival = string.format('%.0f', us) end
  if me ~= '' then
    -- While a lock is held for long, nothing else removes the waiters that die.
    for _, dead in ipairs(redis.pcall('ZRANGEBYSCORE', queue, '0', ms, 'LIMIT', '0', '10')) do
      redis.pcall('ZREM', queue, dead, dead:sub(2))
    end
    local entered = redis.pcall('ZADD', queue, arrival, me, ms + max_silence, '!' .. me)
    if type(entered) ~= 'number' then arrival = '' end
    pcall(keep_queue, queue, max_silence)
    if limit == 1 and park(ms) then return {'parked'} end
  end
  reply[6], reply[7] = math.floor(recheck(state, head, ms)), arrival
  return reply
end

local function acquire()
  if ARGV[11] then check() end
  if from == '' and taken == nil then
    -- Without a clock there are neither queues nor shared locks.
    local reply = take((queue or limit ~= 1) and clock() or 0)
    if reply then return reply end
  elseif made then
    return reserve(fence, tokens, keep)
  end

  -- The lock is held, perhaps by this owner through an earlier copy of the request. The entry is
  -- read also if SET was refused (out of memory, for example), because "not applied" must be true
  -- for the earlier copy as well.
  local state, kind, _, head = ownership(lock, owner)
  if state == 'held' then
    -- A replica has this entry if its primary has granted the same attempt, and must not grant it
    -- too. The key exists, so this write changes nothing.
    local write = redis.pcall('SET', lock, owner, 'NX', 'PX', ttl)
    if type(write) == 'table' and write.err and write.err:find('READONLY') then
      return {'left', 'SET', write.err}
    end
    local last = last_token(fence)
    if not last or last < tokens then return {'unnumbered'} end
    return {'granted', last - tokens + 1, last}
  end
  if state == 'conflict' then return {'conflict', kind} end
  if state == 'absent' then
    if taken then return {'failed', 'SET', taken.err} end
    if from ~= '' then return {'absent'} end
  end
  return from ~= '' and take_over() or wait(state, head)
end

local unordered = ARGV[11] and queue and not may_queue()
if unordered then queue = nil end
local reply = answer(acquire)
if made and reply[1] ~= 'granted' then
  -- `count`: how many others hold a shared lock.
  local undone = count and count > 0 and redis.pcall('ZREM', lock, owner, '#' .. owner)
    or redis.pcall('DEL', lock)
  if type(undone) == 'table' then reply = {'left', 'DEL', undone.err} end
end
if unordered then return {'unordered', reply} end
return reply
