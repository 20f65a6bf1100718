-- Reads: call, clock, count_holders, expire_with_last, leaving_waiter, ownership, publish,
--   reply_for_each, serve, size, unreleased.
-- Sets: nothing.
--
-- Releases the locks that release_held.lua has left, and wakes the next waiters of each.

-- Removes the waiter that leaves, and wakes the next ones. Returns whether there is one.
local function leave_and_serve(lock, queue, wake, released)
  local ms = clock()
  if leaving_waiter then call('ZREM', queue, leaving_waiter, '!' .. leaving_waiter) end
  local holders, limit = count_holders(lock, ms)
  return limit == 1 or serve(queue, wake, holders, limit, released, ms)
end

local function release(i)
  if unreleased[i] == nil then return 'held' end
  local lock, queue, owner, wake = KEYS[i], KEYS[size + i], ARGV[2 * i - 1], ARGV[2 * i]
  local state, kind, expires_at = ownership(lock, owner)
  if state == 'held' then
    if expires_at then
      call('ZREM', lock, owner, '#' .. owner)
      expire_with_last(lock)
    else
      call('DEL', lock)
    end
  end
  local served = false
  if unreleased[i] and state ~= 'conflict' then
    local ok, has_next = pcall(leave_and_serve, lock, queue, wake, state == 'held')
    served = ok and has_next
  end
  -- Subscriptions outlast their waiters. If each holder of a shared lock woke them all, a crowd of
  -- readers would slow itself down. Where there is a queue, only the last one does.
  if state == 'held' and not served and publish ~= ''
    and not (expires_at and queue and call('TYPE', lock).ok ~= 'none') then
    redis.pcall(publish, wake, '')
  end
  return kind and {state, kind} or state
end

return reply_for_each('released', size, release)
