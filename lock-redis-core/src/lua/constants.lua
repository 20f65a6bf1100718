-- Reads: nothing.
-- Sets: LONGEST_OWNER, MAX_TOKEN, MIN_ARRIVAL, OWNER_RANGE_END, RECHECK, SLOT_SCORE, TOKEN_DIGITS,
--   WOKEN, scan_budget.
--
-- The numbers that several parts use. Arguments of commands are text, because formatting a number
-- costs the server as much as some commands do.

-- An owner has 32 hex digits, a colon and a label of at most 128 bytes.
local LONGEST_OWNER = 161
-- The end of a GETRANGE that reads an owner. It is inclusive, so a longer value has one more byte.
local OWNER_RANGE_END = '161'

-- 2^53 - 1: Lua cannot tell greater integers apart.
local MAX_TOKEN = 9007199254740991
local TOKEN_DIGITS = 16

-- Scores in a wait queue: see queue.lua.
local MIN_ARRIVAL = '1e15'
local SLOT_SCORE = '-1'
local WOKEN = 0.5

-- A waiter that gets no wake-up retries after this time at the latest (ms).
local RECHECK = 1000

-- How many holders that have ended and how many waiters this run still looks at, because the server
-- does nothing else meanwhile.
local scan_budget = 1000
