-- Reads: answer_each, call, clock, expire_with_last, least, leaver, look, others, ownership,
--   publish, serve, size.
-- Sets: nothing.
--
-- Releases locks, and wakes the next waiter of each. KEYS: locks, then their wait queues if waiters
-- are served in order. ARGV: two for each lock, owner or '' and wake channel; then 'PUBLISH',
-- 'SPUBLISH' or '', and perhaps a waiter that leaves the queue of the first lock. An error of a
-- wake-up does not matter, because waiters also try again by themselves.
-- A single lock can have its fencing counter as the third key, for parked.lua.
--
-- In the same script, release_held.lua and serve.lua run before this, and have returned already if
-- that was enough. The functions that this file calls are in the files before it.

-- Removes the waiter that leaves, and wakes the next ones. Returns whether there is one.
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
  -- Subscriptions outlast their waiters. If each holder of a shared lock woke them all, a crowd of
  -- readers would slow itself down. Where there is a queue, only the last one does.
  if state == 'held' and not served and publish ~= ''
    and not (ends and queue and call('TYPE', lock).ok ~= 'none') then
    redis.pcall(publish, wake, '')
  end
  return kind and {state, kind} or state
end

return answer_each('released', size, release)
