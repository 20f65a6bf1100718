-- Reads: nothing.
-- Sets: arrival, fence, from, keep, limit, lock, max_silence, me, nonce, owner, park_for, publish,
--   queue, tokens, ttl, wake.
--
-- Names the keys and arguments of an attempt.
--
-- KEYS: lock, fencing counter, and the wait queue if waiters are served in order.
--
--   ARGV    value
--   1       owner
--   2       ttl (ms)
--   3       how long the counter is kept (ms), or '': see reserve
--   4       'PUBLISH', 'SPUBLISH' or ''
--   5       number of tokens
--   6       owner to take over from, or ''
--   7       how many may hold the lock together
--   8, 9    waiter and its arrival, or '': see queue.lua
--   10      how long the waiter counts as alive (ms). Perhaps with spaces between them: how long
--           the attempt may be parked (ms), and its nonce. See parked.lua
--   11..    other commands that the user needs: see rights.lua
--
-- An exclusive lock with one token and without a place in the queue needs only the first four.
local lock, fence, queue = KEYS[1], KEYS[2], KEYS[3]
local owner, ttl, keep, publish = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local tokens, from, limit = tonumber(ARGV[5] or 1), ARGV[6] or '', tonumber(ARGV[7] or 1)
local me, arrival = ARGV[8] or '', ARGV[9] or ''
local max_silence, park_for, nonce = (ARGV[10] or '0'):match('^(%d+) ?(%d*) ?(%d*)')
max_silence = tonumber(max_silence)
-- The name of the counter ends with `fence`.
local wake = fence:sub(1, -6) .. 'wake'

-- The holders of a shared lock have the same token.
if limit ~= 1 then tokens = 1 end
