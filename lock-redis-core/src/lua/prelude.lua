-- Reads: LONGEST_OWNER, OWNER_RANGE_END.
-- Sets: MARK, UNLIMITED, call, clock, current_command, expire_with_last, is_shared, ownership,
--   refusal, reply_for_each, reply_or_error, shared_ownership.
--
-- Functions that most scripts use.
--
-- A script returns an array that starts with a word:
--   granted FIRST LAST [INHERITED_LIMIT] | held | absent | taken
--   busy HOLDER_VALUE PTTL LAST OTHERS, and for waiters RECHECK (ms) ARRIVAL, see acquire.lua
--   parked                   the next release may grant the attempt, see parked.lua
--   unordered REPLY          the user may not use the wait queue
--   renewed LETTERS REPLY..  see reply_for_each
--   released LETTERS REPLY.. the same
--   each REPLY..             see read_each.lua
--   conflict TYPE            the key holds a value that is not a lock
--   counter WHAT             the fencing counter cannot count
--   unnumbered               granted earlier, but the counter is gone
--   failed COMMAND ERROR     the server refused a command, and nothing was changed
--   left COMMAND ERROR       the same, but the owner may have an entry
-- In the most common cases it returns text, which costs less: `granted TOKEN`, `granted TOKEN
-- LETTERS` (see acquire_many.lua), or `released LETTERS`.

-- An exclusive lock is a string with its owner, which expires with the ttl. A lock that several
-- owners may have at the same time is a sorted set, which expires with its last entry:
--
--   member    score
--   MARK      0. It tells a lock from other sorted sets
--   #OWNER    how many holders this owner accepts: 2 to UNLIMITED
--   OWNER     the end of this owner's entry (ms), which is above UNLIMITED
local MARK, UNLIMITED = '#fencelock', 1000000000

-- The command that is running. Servers before 7.2 do not say which one they refuse.
local current_command = 'a script'

local function call(command, ...)
  current_command = command
  return redis.call(command, ...)
end

-- Runs body, and returns an error in it as a reply. Servers before 7 raise text, later ones a
-- table.
local function reply_or_error(body, ...)
  local ok, reply = pcall(body, ...)
  if ok then return reply end
  return {'failed', current_command, type(reply) == 'table' and reply.err or tostring(reply)}
end

-- Runs `each` for the numbers of several locks. It returns held, absent, taken, or another reply.
-- Returns `word`, a letter for each lock (held, absent, taken), and the reply for each letter `?`.
-- So one lock that fails does not stop the others.
local function reply_for_each(word, size, each)
  local known = {held = 'h', absent = 'a', taken = 't'}
  local letters, result = {}, {word, ''}
  for i = 1, size do
    local reply = reply_or_error(each, i)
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

-- The error with which the server would refuse a command, or nil. Redis 7 and later tell without
-- running the command, and without logging a refusal. Pass all arguments: Redis 8.6 counts them. A
-- question that fails for another reason counts as no refusal, so that it never refuses a lock.
local function refusal(...)
  if not redis.acl_check_cmd then return end
  local answered, result = pcall(redis.acl_check_cmd, ...)
  if answered then return not result and 'NOPERM' or nil end
  local text = type(result) == 'table' and result.err or tostring(result)
  return text:find('Invalid command') and 'ERR unknown command' or nil
end

-- Whether key, which is a sorted set, is a lock. To a user without the rights for shared locks it
-- is another value.
local function is_shared(key)
  if refusal('ZSCORE', key, MARK) then return false end
  local score = redis.pcall('ZSCORE', key, MARK)
  return score and type(score) ~= 'table'
end

-- Whether owner owns an entry of key, which is a sorted set, and when that ends.
local function shared_ownership(key, owner)
  if not is_shared(key) then return 'conflict', 'zset' end
  local ms, expires_at = clock(), #owner > 0 and call('ZSCORE', key, owner)
  if expires_at and tonumber(expires_at) > ms then return 'held', nil, tonumber(expires_at) end
  return call('ZCOUNT', key, ms + 1, '+inf') == 0 and 'absent' or 'taken'
end

-- Whether owner owns the entry of key. Returns:
--   held, nil, and for a shared lock when the entry ends (ms)
--   absent
--   taken, nil, nil, and for an exclusive lock its value
--   conflict, and the type of the value
-- Compares the whole value, but fetches no more of it than an owner may have.
local function ownership(key, owner)
  current_command = 'GETRANGE'
  local range_end = #owner > LONGEST_OWNER and #owner or OWNER_RANGE_END
  local value = redis.pcall('GETRANGE', key, '0', range_end)
  if value == owner and #owner > 0 then return 'held' end
  if type(value) == 'string' and #value > 0 then return 'taken', nil, nil, value end
  local kind = call('TYPE', key).ok
  if kind == 'none' then return 'absent' end
  if kind == 'zset' then return shared_ownership(key, owner) end
  if kind ~= 'string' then return 'conflict', kind end
  if type(value) == 'table' then
    current_command = 'GETRANGE'
    error(value.err, 0)
  end
  return 'taken', nil, nil, value
end
