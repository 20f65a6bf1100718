-- Reads: admit, awaited, count, keep_queue, others, pass_on, publish, size.
-- Sets: count, least, serve.
--
-- Wakes the next waiters of each lock that release_held.lua has released, and returns the answer if
-- that was all.

-- While there are waiters, older versions of the library, which do not know the queue, learn of a
-- free lock only now and then. They get DELAY to take it. The member `window` of the queue has the
-- time until which they are not told again (ms). That message reaches all waiting processes, so the
-- time grows by STEP with each member of the queue.
local SHORTEST, STEP, LONGEST, DELAY = 100, 15, 1000, '3' -- ms

-- Wakes the next waiters of a lock with `count` holders. Returns whether there is one.
local function serve(queue, wake, released, ms)
  local delay = '0'
  if released and count == 0 and ms - (redis.call('ZSCORE', queue, 'window') or 0) >= 0 then
    redis.pcall(publish, wake, 'window')
    local window = math.min(SHORTEST + STEP * redis.call('ZCARD', queue), LONGEST)
    redis.call('ZADD', queue, ms + window, 'window')
    keep_queue(queue, window)
    delay = DELAY
  end
  return (select(3, admit(queue, publish, wake, ms, delay)))
end

local now
local function serve_released(i)
  now = now or redis.call('TIME')
  local fence, us = size == 1 and KEYS[3], now[1] * 1000000 + now[2]
  if pass_on(KEYS[i], KEYS[size + i], fence, ARGV[2 * i], us) then return true end
  -- The lock is free.
  count, least = 0, math.huge
  return serve(KEYS[size + i], ARGV[2 * i], true, math.floor(us / 1000))
end

for _, i in ipairs(awaited or {}) do
  local ok, next = pcall(serve_released, i)
  if not (ok and next) and publish ~= '' then redis.pcall(publish, ARGV[2 * i], '') end
end
if not others then return 'released ' .. string.rep('h', size) end
