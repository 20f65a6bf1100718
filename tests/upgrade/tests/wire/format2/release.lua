-- Whether it is known that none of the wait queues from KEYS[first] on exists. One command for a
-- batch costs less than one for each lock. The right to it is optional, and a refusal would be
-- logged, so servers before 7, which cannot check a right, are not asked.
local function no_queues(first)
  local known, allowed = pcall(redis.acl_check_cmd, 'EXISTS', KEYS[first])
  -- Dragonfly has Lua 5.4, where the function is in `table`.
  return known and allowed and redis.pcall('EXISTS', (table.unpack or unpack)(KEYS, first)) == 0
end

-- Releases a batch of locks with one DEL, if each owner holds its lock alone and no lock has a wait
-- queue. Otherwise it changes nothing, and release_held.lua behind this in the same script goes on.
-- KEYS and ARGV are described in release.lua.
if ARGV[5] then
  local KEYS, ARGV, try = KEYS, ARGV, redis.pcall
  local size, publish = math.floor(#ARGV / 2), ARGV[#ARGV]
  local is_usual, seen = not KEYS[size + 1] or no_queues(size + 1), {}
  for i = 1, size do
    local lock, owner = KEYS[i], ARGV[2 * i - 1]
    -- 161: see LONGEST_OWNER. Of two releases of one lock, only the first finds it held.
    is_usual = is_usual and not seen[lock] and #owner > 0 and #owner <= 161
      and try('GETRANGE', lock, '0', '161') == owner
    seen[lock] = true
  end
  if is_usual and type(try('DEL', (table.unpack or unpack)(KEYS, 1, size))) == 'number' then
    if publish ~= '' then
      for i = 1, size do try(publish, ARGV[2 * i], '') end
    end
    return 'released ' .. string.rep('h', size)
  end
end

-- Releases the locks that their owners hold alone, which is the most common case. It comes before
-- the functions are defined, because a script costs what it runs. If there is more to do, serve.lua
-- or release.lua behind this in the same script returns the answer. KEYS and ARGV are described in
-- release.lua.

local try = redis.pcall
local size = math.floor((#ARGV - 1) / 2)
local publish, leaver = ARGV[2 * size + 1], ARGV[2 * size + 2]

-- For serve.lua: the numbers of the released locks that have waiters. For release.lua: whether each
-- lock that is not released yet has waiters.
local awaited, others

for i = 1, size do
  local lock, queue, owner = KEYS[i], KEYS[size + i], ARGV[2 * i - 1]
  -- A queue without waiters has at most one member: see serve.lua. An error counts as none.
  local waiting = queue and try('ZCARD', queue) or 0
  local has_waiters = waiting ~= 0 and type(waiting) == 'number' and waiting > 1
  -- 161: see LONGEST_OWNER.
  if #owner > 0 and #owner <= 161 and not leaver
    and try('GETRANGE', lock, '0', '161') == owner and try('DEL', lock) == 1 then
    if has_waiters then
      awaited = awaited or {}
      awaited[#awaited + 1] = i
    elseif publish ~= '' then
      try(publish, ARGV[2 * i], '')
    end
  else
    others = others or {}
    others[i] = has_waiters
  end
end
if not awaited and not others then
  return size == 1 and 'released h' or 'released ' .. string.rep('h', size)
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

-- Wakes the next waiter of each lock that release_held.lua has released, and returns the answer if
-- that was all.

-- While there are waiters, older versions of the library, which do not know the queue, learn of a
-- free lock at most once per WINDOW. They get DELAY to take it. The member `window` of the queue
-- has the time until which they are not told again (ms).
local WINDOW, DELAY = 100, '3' -- ms

-- Wakes the next waiter of a lock with `count` holders. Returns whether there is one.
local function serve(queue, wake, released, ms)
  local delay = '0'
  if released and count == 0 and ms - (redis.call('ZSCORE', queue, 'window') or 0) >= 0 then
    redis.pcall(publish, wake, 'window')
    redis.call('ZADD', queue, ms + WINDOW, 'window')
    redis.call('PEXPIRE', queue, SILENT)
    delay = DELAY
  end
  return next_waiter(queue, nil, publish, wake, ms, delay)
end

local now
local function serve_released(i)
  now = now or redis.call('TIME')
  -- The lock is free.
  count, least = 0, math.huge
  return serve(KEYS[size + i], ARGV[2 * i], true, now[1] * 1000 + math.floor(now[2] / 1000))
end

for _, i in ipairs(awaited or {}) do
  local ok, next = pcall(serve_released, i)
  if not (ok and next) and publish ~= '' then redis.pcall(publish, ARGV[2 * i], '') end
end
if not others then return 'released ' .. string.rep('h', size) end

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

-- Releases locks, and wakes the next waiter of each. KEYS: locks, then their wait queues if waiters
-- are served in order. ARGV: two for each lock, owner or '' and wake channel; then 'PUBLISH',
-- 'SPUBLISH' or '', and perhaps a waiter that leaves the queue of the first lock. An error of a
-- wake-up does not matter, because waiters also try again by themselves.
--
-- In the same script, release_held.lua and serve.lua run before this, and have returned already if
-- that was enough. The functions that this file calls are in the files before it.

-- Removes the waiter that leaves, and wakes the next one. Returns whether there is one.
local function leave_and_serve(lock, queue, wake, released)
  local ms = clock()
  if leaver then call('ZREM', queue, leaver, '!' .. leaver) end
  look(lock, ms)
  return least == 1 or serve(queue, wake, released, ms)
end

local function release(i)
  if others[i] == nil then return 'held' end
  local lock, queue, owner, wake = KEYS[i], KEYS[size + i], ARGV[2 * i - 1], ARGV[2 * i]
  local state, kind, ends = ownership(lock, owner)
  if state == 'held' then
    if ends then
      call('ZREM', lock, owner, '#' .. owner)
      expire_with_last(lock)
    else
      call('DEL', lock)
    end
  end
  local served = false
  if others[i] and state ~= 'conflict' then
    local ok, next = pcall(leave_and_serve, lock, queue, wake, state == 'held')
    served = ok and next
  end
  if state == 'held' and not served and publish ~= '' then redis.pcall(publish, wake, '') end
  return kind and {state, kind} or state
end

return answer_each('released', size, release)
