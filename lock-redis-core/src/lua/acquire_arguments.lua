-- Reads: nothing.
-- Sets: FIRST_COMMAND, arrival, checks_permissions, counter_key, counter_ttl, is_fast_path, limit,
--   lock, owner, predecessor, publish, queue, tokens, ttl, wait_terms, waiter.
--
-- The start of the script for an attempt. The server defines a script's functions again in each
-- run, so the common cases return before the functions for the others are defined:
--
--   acquire_free.lua   fast path: the lock is free, and no waiter is ahead       -> granted
--   acquire_busy.lua   fast path: a waiter behind an exclusive holder
--                      or an exclusive waiter that was woken                     -> busy, parked
--   acquire.lua        checks the permissions if the client asks for it, and then:
--     reserve          acquire_free.lua wrote the entry, but got no token        -> granted
--     take             the lock has room for the caller and all waiters ahead    -> granted
--     ownership        an earlier copy of the request got the lock               -> granted
--     take_over        the predecessor holds the lock                            -> granted
--     wait             otherwise                                                 -> busy, parked
--
-- prelude.lua lists all replies, including the errors.

-- Locals are faster than globals.
local KEYS, ARGV = KEYS, ARGV

-- The lock, its fencing counter, and its wait queue if waiters are served in order.
local lock, counter_key, queue = KEYS[1], KEYS[2], KEYS[3]

local owner = ARGV[1]
local ttl = ARGV[2] -- ms
-- How long the counter is kept (ms), or '' if the script may not read the clock: see reserve.
local counter_ttl = ARGV[3]
-- 'PUBLISH', 'SPUBLISH', or '' without wake-ups.
local publish = ARGV[4]

-- A client omits the other arguments if all have their default values.
local tokens = ARGV[5] or '1'
-- The owner that hands the lock over.
local predecessor = ARGV[6] or ''
-- How many owners may hold the lock together.
local limit = ARGV[7] or '1'
-- The caller's name in the queue, and its arrival if it knows that already: see queue.lua.
local waiter = ARGV[8] or ''
local arrival = ARGV[9] or ''
-- `MAX_SILENCE` or `MAX_SILENCE PARK_FOR NONCE`: how long the waiter counts as alive (ms), how long
-- the attempt may be parked (ms), and the number that identifies it. See parked.lua.
local wait_terms = ARGV[10]
-- The remaining arguments are commands that the user must be allowed to run: see rights.lua.
local FIRST_COMMAND = 11
local checks_permissions = ARGV[FIRST_COMMAND] ~= nil

local is_fast_path = limit == '1' and tokens == '1' and predecessor == '' and counter_ttl ~= ''
  and not checks_permissions
