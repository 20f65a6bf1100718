-- Reads: nothing.
-- Sets: counter_key, leaving_waiter, publish, size.
--
-- The start of the script that releases locks and wakes their next waiters. The server defines a
-- script's functions again in each run, so each of these parts returns if no work remains:
--
--   release_many.lua   deletes a batch with one DEL, if all its locks are exclusive, are held by
--                      their owners, and have no queues
--   release_held.lua   deletes each exclusive lock that its owner holds
--   serve.lua          for each of those that has waiters: grants it to a parked attempt
--                      (parked.lua), or wakes the next waiters (queue.lua)
--   release.lua        handles the rest: shared locks, lost locks, a waiter that leaves, and errors
--
-- A failed wake-up does not matter, because waiters also poll. Each part names the keys and
-- arguments of lock `i` itself, which costs less than a function or a table would:
--
--   lock    KEYS[i]
--   queue   KEYS[size + i]    its wait queue, if waiters are served in order
--   owner   ARGV[2 * i - 1]   '' if only a waiter leaves
--   wake    ARGV[2 * i]       its wake channel

-- Locals are faster than globals.
local KEYS, ARGV = KEYS, ARGV

-- The number of locks.
local size = math.floor((#ARGV - 1) / 2)
-- 'PUBLISH', 'SPUBLISH', or '' without wake-ups.
local publish = ARGV[2 * size + 1]
-- Both are optional, and only for a single lock. parked.lua needs the fencing counter.
local leaving_waiter = ARGV[2 * size + 2]
local counter_key = size == 1 and KEYS[3]
