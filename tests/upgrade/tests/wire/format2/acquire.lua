-- Takes a lock that is free and has no waiters, which is the most common case. It comes before the
-- other functions are defined, because a script costs what it runs. For the same reason it uses no
-- variables around it, and its numbers are text: the server formats others again for each command.
--
-- `keep`: see reserve. `now`: the server's time in microseconds, as text, if it is known. Returns
-- the reply to SET, nil if that was not sent; and the token if the lock was taken, which is `now`.
local function take_free(lock, fence, queue, owner, ttl, keep, now)
  local try = redis.pcall
  -- A queue without waiters has at most one member: see serve.lua.
  local waiting = queue and try('ZCARD', queue) or 0
  if waiting ~= 0 and waiting ~= 1 then return end
  local taken = try('SET', lock, owner, 'NX', 'PX', ttl)
  if not taken or not taken.ok then return taken end
  if not now then
    local time = try('TIME')
    if not time[2] then return taken end
    now = time[1] .. time[2]
    -- The microseconds have up to 6 digits. Some servers return numbers in place of text.
    if #now < 16 then now = time[1] .. string.sub('000000', #now - 9) .. time[2] end
  end
  -- One command reads and writes the counter. INCR and INCRBY cost the server no less.
  local last = try('SET', fence, now, 'PX', keep, 'GET')
  -- Both have 16 digits from 2001 to 2286, so they compare like numbers.
  if not last or #last == 16 and last < now then return taken, now end
  -- An unusual counter, or an error that changed nothing. See reserve for one ahead of the clock.
  if type(last) == 'string' then
    local ahead = #last == 16 and (tonumber(last) or now) - now or 0
    try('SET', fence, last, 'PX', string.format('%.0f', keep + ahead / 1000))
  end
  return taken
end

-- Takes an exclusive lock with one token, if no other waiter is before the caller. For everything
-- else, a permission check, an unusual counter or one without a clock, acquire.lua behind this in
-- the same script returns the answer. KEYS and ARGV are described there.

-- The reply to SET, nil if acquire.lua still has to try; and whether the entry was made.
local taken, made

-- One token, no owner to take over from, and one holder. These arguments can be missing.
local is_usual = not ARGV[5] or ARGV[5] == '1' and ARGV[6] == '' and ARGV[7] == '1'
if is_usual and ARGV[3] ~= '' and not ARGV[10] then
  local queue, me = KEYS[3], ARGV[8] or ''
  -- As in next_waiter. Without a queue that works, there is no order.
  local first = queue and me ~= ''
    and redis.pcall('ZRANGEBYSCORE', queue, '1e15', '+inf', 'LIMIT', '0', '1')[1]
  if not first or first == me then
    local token
    taken, token = take_free(KEYS[1], KEYS[2], me == '' and queue, ARGV[1], ARGV[2], ARGV[3])
    made = taken and taken.ok
    if made and first then redis.pcall('ZREM', queue, me, '!' .. me) end
    if token then return 'granted ' .. token end
    -- acquire.lua removes the entries of a shared lock that have ended, and tries again.
    if me ~= '' and not made then taken = nil end
  end
end

-- Shared by all scripts. A script returns an array that starts with a word:
--   granted FIRST LAST | held | absent | taken
--   busy HEAD PTTL LAST OTHERS, and for waiters RECHECK (ms) ARRIVAL, see acquire.lua
--   unordered REPLY          the user may not use the wait queue
--   renewed LETTERS REPLY..  see answer_each
--   released LETTERS REPLY.. the same
--   conflict TYPE            the key holds a value that is not a lock
--   counter WHAT             the fencing counter cannot count
--   unnumbered               granted earlier, but the counter is gone
--   failed COMMAND ERROR     the server refused a command, and nothing was changed
--   left COMMAND ERROR       the same, but the lock's entry could not be deleted again
-- In the most common cases it returns text, which costs less: `granted TOKEN`, `granted TOKEN
-- LETTERS` (see acquire_many.lua), or `released LETTERS`.

-- A lock is a string with its owner, which expires with the ttl. If several owners may have it at
-- the same time, it is a sorted set: MARK has score 0, each OWNER has the end of its entry (ms),
-- and #OWNER its limit, which is at most UNLIMITED. The key expires with the last entry.
local MARK, UNLIMITED = '#fencelock', 1000000000

-- 32 hex digits, a colon and a label of at most 128 bytes.
local LONGEST_OWNER = 161

-- The command that is running. Servers before 7.2 do not say which one they refuse.
local step = 'a script'

local function call(command, ...)
  step = command
  return redis.call(command, ...)
end

-- Runs body, and returns an error in it as a reply. Servers before 7 raise text, later ones a
-- table.
local function answer(body, ...)
  local ok, reply = pcall(body, ...)
  if ok then return reply end
  return {'failed', step, type(reply) == 'table' and reply.err or tostring(reply)}
end

-- Runs `each` for the numbers of several locks. It returns held, absent, taken, or another reply.
-- Returns `word`, a letter for each lock (held, absent, taken), and the reply for each letter `?`.
-- So one lock that fails does not stop the others.
local function answer_each(word, size, each)
  local known = {held = 'h', absent = 'a', taken = 't'}
  local letters, result = {}, {word, ''}
  for i = 1, size do
    local reply = answer(each, i)
    letters[i] = known[reply] or '?'
    if letters[i] == '?' then result[#result + 1] = reply end
  end
  result[2] = table.concat(letters)
  return result
end

-- The server's clock, in milliseconds and in microseconds. It stands still while a script runs, so
-- that no entry ends between two looks at it.
local time
local function clock()
  time = time or call('TIME')
  local us = time[1] * 1000000 + time[2]
  return math.floor(us / 1000), us
end

-- Lets a shared lock expire with its last entry, or deletes it if there is none.
local function expire_with_last(key)
  local last = call('ZRANGE', key, -1, -1, 'WITHSCORES')
  if tonumber(last[2]) <= UNLIMITED then call('DEL', key) else call('PEXPIREAT', key, last[2]) end
end

-- Whether key, which is a sorted set, is a lock. To a user without the rights for shared locks it
-- is another value.
local function is_shared(key)
  if redis.acl_check_cmd and not redis.acl_check_cmd('ZSCORE', key, MARK) then return false end
  local score = redis.pcall('ZSCORE', key, MARK)
  return score and type(score) ~= 'table'
end

-- Whether owner owns an entry of key, which is a sorted set, and when that ends.
local function shared_ownership(key, owner)
  if not is_shared(key) then return 'conflict', 'zset' end
  local ms, ends = clock(), #owner > 0 and call('ZSCORE', key, owner)
  if ends and tonumber(ends) > ms then return 'held', nil, tonumber(ends) end
  return call('ZCOUNT', key, ms + 1, '+inf') == 0 and 'absent' or 'taken'
end

-- Whether owner owns the entry of key. Returns:
--   held, nil, and for a shared lock when the entry ends (ms)
--   absent
--   taken, nil, nil, and for an exclusive lock its value
--   conflict, and the type of the value
-- Compares the whole value, but fetches no more of it than an owner may have.
local function ownership(key, owner)
  step = 'GETRANGE'
  -- '161' is LONGEST_OWNER. Most numbers are text, because formatting one costs the server as much
  -- as some commands do.
  local value = redis.pcall('GETRANGE', key, '0', #owner > LONGEST_OWNER and #owner or '161')
  if value == owner and #owner > 0 then return 'held' end
  if type(value) == 'string' and #value > 0 then return 'taken', nil, nil, value end
  local kind = call('TYPE', key).ok
  if kind == 'none' then return 'absent' end
  if kind == 'zset' then return shared_ownership(key, owner) end
  if kind ~= 'string' then return 'conflict', kind end
  if type(value) == 'table' then
    step = 'GETRANGE'
    error(value.err, 0)
  end
  return 'taken', nil, nil, value
end

-- The last fencing token, 0 if none is known, nil and the reason if the counter cannot count.
local function last_token(fence)
  step = 'GET'
  local text = redis.pcall('GET', fence)
  if not text then return 0 end
  if type(text) == 'table' then
    if text.err:find('^WRONGTYPE') then return nil, 'a ' .. call('TYPE', fence).ok end
    error(text.err, 0)
  end
  local last = #text <= 16 and text:find('^%d+$') and tonumber(text)
  if not last then return nil, 'text that is no number' end
  -- 2^53 - 1: Lua cannot tell greater integers apart.
  if last > 9007199254740991 then return nil, 'a number beyond 2^53' end
  return last
end

-- Reserves a block of tokens, and keeps the counter for so many milliseconds. The tokens are above
-- all earlier ones, and not below the server's clock, so that they also grow after the counter has
-- ended. A counter that is ahead of the clock stays until the clock has passed it. If `keep` is '',
-- there is no clock, and the counter stays for ever. %.0f writes all digits, which tostring does
-- not.
local function reserve(fence, tokens, keep)
  local last, problem = last_token(fence)
  if not last then return {'counter', problem} end
  -- 2^53 - 64: the numbers of a block from there on would not be exact.
  if last >= 9007199254740928 then return {'counter', 'a number beyond 2^53 - 64'} end
  if keep == '' then
    local newest = last + tokens
    call('SET', fence, string.format('%.0f', newest))
    return {'granted', last + 1, newest}
  end
  local _, now = clock()
  local first = math.max(last + 1, now)
  local newest = first + tokens - 1
  keep = keep + math.ceil((newest - now) / 1000)
  call('SET', fence, string.format('%.0f', newest), 'PX', string.format('%.0f', keep))
  return {'granted', first, newest}
end

-- What other clients may know about the holders of a lock. For a shared lock: about the one that
-- lasts longest, and how many others there are. `head`: the value of an exclusive lock if it is
-- known, as ownership returns it.
local function busy(key, fence, head)
  local kind = head and 'string' or call('TYPE', key).ok
  if kind == 'none' then return {'absent'} end
  -- A counter that cannot count does not make the lock less busy.
  local ok, last = pcall(last_token, fence)
  last = ok and last or 0
  if kind == 'string' then
    head = head or call('GETRANGE', key, '0', '161')
    if #head > LONGEST_OWNER then head = '' end
    return {'busy', head, call('PTTL', key), last, 0}
  end
  local state = kind == 'zset' and shared_ownership(key, '') or 'conflict'
  if state == 'conflict' then return {'conflict', kind} end
  if state == 'absent' then return {'absent'} end
  local ms, longest = clock(), call('ZRANGE', key, -1, -1, 'WITHSCORES')
  local others = call('ZCOUNT', key, ms + 1, '+inf') - 1
  -- Dragonfly has Lua 5.4, and returns a float as another type than an integer.
  return {'busy', longest[1], math.floor(longest[2] - ms - 1), last, others}
end

-- The wait queue of a lock: waiters are served in the order of their first attempts. It is a sorted
-- set with two members for each waiter: LIMIT:CLIENT.NUMBER has its arrival (us), and
-- !LIMIT:CLIENT.NUMBER the time until which it counts as alive (ms). It expires with the last
-- waiter.
--
-- A waiter tries again each second. One that is silent for longer than SILENT is dead. A waiter
-- that was woken has CLAIM for its attempt. After that it loses its turn, and gets its place back
-- when it tries again, because it sends its arrival with each attempt.
local SILENT, CLAIM = 3000, 250 -- ms

-- How many holders that have ended and how many waiters this run still looks at, because the server
-- does nothing else meanwhile.
local looks = 1000

-- Of a lock: the number of holders, and the smallest of their limits. See holders.lua.
local count, least

-- Returns the first waiter that still listens, and removes those before it. If the lock has room
-- for that waiter, wakes it: it sends its attempt after `delay` (ms, as text). `me` is not woken.
local function next_waiter(queue, me, publish, wake, ms, delay)
  -- Not that of prelude.lua, which a release defines later.
  local call = redis.call
  while looks > 0 do
    looks = looks - 1
    local waiter = call('ZRANGEBYSCORE', queue, '1e15', '+inf', 'LIMIT', '0', '1')[1]
    if not waiter or waiter == me then return waiter end
    local alive = '!' .. waiter
    local limit, client, number = waiter:match('^(%d+):([^.]*)%.(%d+)$')
    -- Whether the lock has room for it, which is the second result. `limit` is text, with which Lua
    -- calculates, but which it does not compare with numbers.
    local fits = limit and limit - count > 0 and least > count
    local left = (call('ZSCORE', queue, alive) or 0) - ms
    -- It was woken before, and its attempt is expected.
    if fits and left > 0 and left <= CLAIM then return waiter, fits end
    if limit and left > 0 then
      local message = number .. ' ' .. (fits and delay or 'ping')
      local heard = redis.pcall(publish, wake .. ':' .. client, message)
      if type(heard) == 'number' and heard > 0 then
        if fits then call('ZADD', queue, ms + CLAIM, alive) end
        return waiter, fits
      end
    end
    call('ZREM', queue, waiter, alive)
  end
  -- False and not nil if there are more, because they may be alive.
  return call('ZRANGEBYSCORE', queue, '1e15', '+inf', 'LIMIT', '0', '1')[1] and false
end

-- Reads `count` and `least` of a lock, and removes the entries of a shared lock that have ended. If
-- there are too many, the limits of some still count, until the next run removes them.
local function look(key, ms)
  count, least = 1, 1
  local kind = call('TYPE', key).ok
  if kind == 'none' then
    count, least = 0, UNLIMITED
  elseif kind == 'zset' and is_shared(key) then
    local ended = call('ZRANGEBYSCORE', key, UNLIMITED + 1, ms, 'LIMIT', 0, looks)
    looks = looks - #ended
    for _, owner in ipairs(ended) do
      call('ZREM', key, owner, '#' .. owner)
    end
    count, least = call('ZCOUNT', key, ms + 1, '+inf'), UNLIMITED
    if count == 0 then
      call('DEL', key)
    else
      least = tonumber(call('ZRANGE', key, 1, 1, 'WITHSCORES')[2])
    end
  end
end

-- Takes a lock. KEYS: lock, fencing counter, wait queue if waiters are served in order. ARGV:
-- owner, ttl (ms), how long the counter is kept (ms, see reserve), 'PUBLISH', 'SPUBLISH' or ''.
-- Then, except for an exclusive lock with one token and without a place in the queue: number of
-- tokens, owner to take over from or '', how many may hold the lock together, waiter (see
-- queue.lua) or '', its arrival or ''. To check permissions, other commands that the user needs.
--
-- acquire_free.lua runs before this, and has returned already if the lock was free. See there for
-- `taken` and `made`.
--
-- SET NX takes a free lock before the counter is read, which saves a command. If counting fails,
-- the entry is deleted again. No other client sees it meanwhile, because a script runs alone.
-- Scripts do not roll back, so every error after the SET must reach the DEL at the end.
local lock, fence, queue = KEYS[1], KEYS[2], KEYS[3]
local owner, ttl, keep, publish = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local tokens, from, limit = tonumber(ARGV[5] or 1), ARGV[6] or '', tonumber(ARGV[7] or 1)
local me, arrival = ARGV[8] or '', ARGV[9] or ''
-- The name of the counter ends with `fence`.
local wake = fence:sub(1, -6) .. 'wake'

-- The holders of a shared lock have the same token.
if limit ~= 1 then tokens = 1 end

-- Only to check permissions. A function costs the server something each time it is defined.
local check, may_queue
if ARGV[10] then
  -- A cluster works without these. Before Redis 7 it has none for wake-ups, so waiters try again by
  -- themselves. A server that does not know ASKING never tells a client to send it.
  local OPTIONAL = {SPUBLISH = true, SSUBSCRIBE = true, SUNSUBSCRIBE = true, ASKING = true}

  -- Fails if the user may not send a command, or if the server does not have it. Redis 7 and later
  -- say so without logging a refusal.
  local function must(what, command, ...)
    if not redis.acl_check_cmd then return end
    step = command
    local exists, allowed = pcall(redis.acl_check_cmd, command, ...)
    if exists and allowed or not exists and OPTIONAL[command] then return end
    error(exists and 'NOPERM this user has no permissions to ' .. what or 'ERR unknown command', 0)
  end

  -- Not all commands that wake-ups need can run in a script.
  local function check_channel()
    for i = 10, #ARGV do
      local command = ARGV[i]
      if command ~= '' then must('run it', command) end
      if command:find('SUBSCRIBE$') or command == publish and publish ~= '' then
        must('access the channel "' .. wake .. '"', command, wake)
      end
    end
    if publish == 'PUBLISH' and not redis.acl_check_cmd then call(publish, wake, '') end
  end

  -- Runs the commands of renewals, releases and inspections on the free lock, where they do
  -- nothing. So a missing permission shows now, and not when the lock must be released.
  function check()
    local state = ownership(lock, owner)
    -- An earlier copy of the request took the lock, so it passed this check.
    if state == 'held' then return end
    check_channel()
    call('TYPE', lock)
    must('run it', 'PEXPIRE', lock, ttl)
    must('run it', 'DEL', lock)
    if state ~= 'absent' then return end
    -- First, because there may be a shared lock whose entries have all ended.
    call('DEL', lock)
    call('GETRANGE', lock, '0', '0')
    call('PTTL', lock)
    call('PEXPIRE', lock, ttl)
  end

  -- Whether the user has no right to a command, or the server does not have it. Servers before 7
  -- tell only if the command runs, and log the refusal. Other errors do not last, or are about this
  -- key.
  local function is_refused(...)
    if redis.acl_check_cmd then
      local exists, allowed = pcall(redis.acl_check_cmd, ...)
      return not (exists and allowed)
    end
    local reply = redis.pcall(...)
    return type(reply) == 'table' and reply.err and reply.err:find("script can't")
  end

  -- Whether the user may use the queue, which older versions do not need. None of these commands
  -- has an effect. Each waiter's channel has a longer name than the one for all.
  function may_queue()
    return not (is_refused('ZADD', queue, 'XX', 0, '') or is_refused('ZCARD', queue)
      or is_refused('ZRANGEBYSCORE', queue, 0, 0) or is_refused('ZREM', queue, '')
      or is_refused('ZSCORE', queue, '') or is_refused(publish, wake .. ':', ''))
  end
end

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

-- Whether another waiter is first, and the lock has room for it.
local expected

-- Takes the lock if it has room, and no other waiter is first.
local function take(ms)
  -- An earlier copy of the request got the lock.
  if limit ~= 1 and ownership(lock, owner) == 'held' then return end
  look(lock, ms)
  if count >= math.min(limit, least) then return end
  if queue then
    -- Without a queue that works, there is no order.
    local ok, first, fits = pcall(next_waiter, queue, me, publish, wake, ms, '0')
    if ok and first ~= nil and first ~= me then
      expected = fits
      return
    end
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
  if queue then
    -- There may be room for the next one too.
    count, least = count + 1, math.min(limit, least)
    pcall(next_waiter, queue, nil, publish, wake, ms, '0')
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

-- When the next attempt makes sense, although no wake-up comes (ms): when the woken waiter is late,
-- or when an entry of a shared lock ends.
local function recheck(state, head, ms)
  if state == 'absent' or expected then return CLAIM end
  if head or call('TYPE', lock).ok ~= 'zset' then return SILENT / 3 end
  local next = call('ZRANGEBYSCORE', lock, ms + 1, '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2]
  return math.min(next - ms, SILENT / 3)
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
    local entered = redis.pcall('ZADD', queue, arrival, me, ms + SILENT, '!' .. me)
    if type(entered) ~= 'number' then arrival = '' end
    redis.pcall('PEXPIRE', queue, SILENT)
  end
  reply[6], reply[7] = math.floor(recheck(state, head, ms)), arrival
  return reply
end

local function acquire()
  if ARGV[10] then check() end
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

local unordered = ARGV[10] and queue and not may_queue()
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
