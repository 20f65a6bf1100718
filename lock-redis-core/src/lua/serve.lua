-- Reads: admit, counter_key, keep_queue, pass_on, publish, size, to_serve, unreleased.
-- Sets: serve.
--
-- Wakes the next waiters of each lock that release_held.lua has released, and returns the answer if
-- that was all.

-- While the queue has waiters, the subscribers outside it, such as standbys, learn of a free lock
-- only now and then. They get DELAY to take it. The member `window` of the queue has the time until
-- which they are not told again (ms). That message reaches all waiting processes, so the time grows
-- by STEP with each member of the queue.
local SHORTEST, STEP, LONGEST, DELAY = 100, 15, 1000, '3' -- ms

-- Wakes the next waiters, and returns whether there is one. `holders`, `limit`: see admit.
local function serve(queue, wake, holders, limit, released, ms)
  local delay = '0'
  if released and holders == 0 and ms - (redis.call('ZSCORE', queue, 'window') or 0) >= 0 then
    redis.pcall(publish, wake, 'window')
    local window = math.min(SHORTEST + STEP * redis.call('ZCARD', queue), LONGEST)
    redis.call('ZADD', queue, ms + window, 'window')
    keep_queue(queue, window)
    delay = DELAY
  end
  return (select(3, admit(queue, publish, wake, holders, limit, ms, delay)))
end

local now
local function serve_released(lock, queue, wake)
  now = now or redis.call('TIME')
  local us = now[1] * 1000000 + now[2]
  if pass_on(lock, queue, counter_key, wake, us) then return true end
  -- The lock is free, so it has no holders and no limit.
  return serve(queue, wake, 0, math.huge, true, math.floor(us / 1000))
end

for _, i in ipairs(to_serve or {}) do
  local lock, queue, wake = KEYS[i], KEYS[size + i], ARGV[2 * i]
  local ok, has_next = pcall(serve_released, lock, queue, wake)
  if not (ok and has_next) and publish ~= '' then redis.pcall(publish, wake, '') end
end
if not unreleased then return 'released ' .. string.rep('h', size) end
