-- Reads: nothing.
-- Sets: take_all.
--
-- Takes all locks of a batch with one MSETEX, and writes their fencing counters with another one.
-- It stores the same as take_free, which needs two commands for each lock. KEYS and ARGV are
-- described in acquire_many.lua.

-- Stays nil before Redis 8.4 and Valkey 9.1. Those servers have no MSETEX, and pay neither for the
-- definitions nor for the permission check.
local take_all
if (redis.REDIS_VERSION_NUM or 0) >= 0x080400 or (redis.VALKEY_VERSION_NUM or 0) >= 0x090100 then
  -- The permissions for these commands are optional, and the server would log a refusal. Raises an
  -- error if the server does not have one of them.
  local function may_take_all()
    local check, key = redis.acl_check_cmd, KEYS[1]
    return check('MSETEX', '1', key, '') and check('MGET', key) and check('EXISTS', key)
  end

  -- The next token of the first `count` locks: the server's time in microseconds, as text. nil
  -- unless each of their counters is missing or behind the clock.
  local function next_token(count)
    local try, unpack = redis.pcall, table.unpack or unpack
    local time, lasts = try('TIME'), try('MGET', unpack(KEYS, count + 1, 2 * count))
    if time.err or lasts.err then return end
    local now, found = string.format('%s%06d', time[1], time[2]), 0
    for i = 1, count do
      local last = lasts[i]
      if last then
        -- Both have 16 digits from 2001 to 2286, so they compare like numbers.
        if #last ~= 16 or last >= now then return end
        found = found + 1
      end
    end
    -- MGET reports a value of another type as missing, and MSETEX would overwrite it.
    if found == count or try('EXISTS', unpack(KEYS, count + 1, 2 * count)) == found then
      return now
    end
  end

  -- Takes `count` locks that have no waiters. Returns the reply of the script, or nil if it has
  -- changed nothing.
  function take_all(count)
    local known, allowed = pcall(may_take_all)
    if not known or not allowed then return end
    local KEYS, ARGV, try, unpack = KEYS, ARGV, redis.pcall, table.unpack or unpack
    local size = 2 * count
    -- The arguments of MSETEX. The copy only allocates the table at its full size.
    local words, seen = {unpack(KEYS, 1, size + 3)}, {}
    for i = 1, count do
      local lock = KEYS[i]
      -- Even with NX, MSETEX accepts the same key twice. That would give one lock two holders.
      if seen[lock] then return end
      seen[lock] = true
      words[2 * i - 1], words[2 * i] = lock, ARGV[i + 2]
    end
    -- With NX, MSETEX sets all keys or none. It comes first because a busy lock is much more
    -- common than an unusual counter.
    words[size + 1], words[size + 2], words[size + 3] = 'PX', ARGV[1], 'NX'
    if try('MSETEX', count, unpack(words, 1, size + 3)) ~= 1 then return end
    local token = next_token(count)
    if token then
      for i = 1, count do words[2 * i - 1], words[2 * i] = KEYS[count + i], token end
      words[size + 2] = ARGV[2]
      if try('MSETEX', count, unpack(words, 1, size + 2)) == 1 then
        return 'granted ' .. token .. ' ' .. string.rep('g', count)
      end
    end
    -- Scripts do not roll back, and an entry without a token must not stay.
    if try('DEL', unpack(KEYS, 1, count)) ~= count then
      return 'granted 0 ' .. string.rep('?', count)
    end
  end
end
