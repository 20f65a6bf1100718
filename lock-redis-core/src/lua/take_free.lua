-- Reads: nothing.
-- Sets: take_free.
--
-- Takes a lock that is free and has no waiters, which is the most common case. It comes before the
-- other functions are defined, because a script costs what it runs. For the same reason it uses no
-- variables around it.
--
-- `unit`: 'PX' if `ttl` and `counter_ttl` are durations, and 'PXAT' if they are times.
-- `counter_ttl`: see reserve. `now`: the server's time in microseconds, as text, if it is known.
-- Returns the reply to SET, nil if that was not sent; and the token if the lock was taken, which is
-- `now`.
local function take_free(lock, counter_key, queue, owner, unit, ttl, counter_ttl, now)
  local try = redis.pcall
  -- From 2001 to 2286.
  local TIME_DIGITS = 16
  -- A queue without waiters has at most one member: see serve.lua.
  local waiting = queue and try('ZCARD', queue) or 0
  if waiting ~= 0 and waiting ~= 1 then return end
  local set_reply = try('SET', lock, owner, 'NX', unit, ttl)
  if not set_reply or not set_reply.ok then return set_reply end
  if not now then
    local time = try('TIME')
    if not time[2] then return set_reply end
    now = time[1] .. time[2]
    -- The microseconds have up to 6 digits. Some servers return numbers in place of text.
    if #now < TIME_DIGITS then now = time[1] .. string.rep('0', TIME_DIGITS - #now) .. time[2] end
  end
  -- One command reads and writes the counter. INCR and INCRBY cost the server no less.
  local last = try('SET', counter_key, now, unit, counter_ttl, 'GET')
  -- Texts with equally many digits compare like numbers.
  if not last or #last == TIME_DIGITS and last < now then return set_reply, now end
  -- An unusual counter, or an error that changed nothing. See reserve for one ahead of the clock.
  if type(last) == 'string' then
    local ahead = #last == TIME_DIGITS and (tonumber(last) or now) - now or 0
    try('SET', counter_key, last, unit, string.format('%.0f', counter_ttl + ahead / 1000))
  end
  return set_reply
end
