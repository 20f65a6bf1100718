-- Reads: MIN_ARRIVAL, take_free.
-- Sets: made, taken.
--
-- Takes an exclusive lock with one token, if no other waiter is before the caller. For everything
-- else, a permission check, an unusual counter or one without a clock, acquire.lua behind this in
-- the same script returns the answer. KEYS and ARGV: see acquire_arguments.lua.

-- The reply to SET, nil if acquire.lua still has to try; and whether the entry was made.
local taken, made

-- One token, no owner to take over from, and one holder. These arguments can be missing.
local is_usual = not ARGV[5] or ARGV[5] == '1' and ARGV[6] == '' and ARGV[7] == '1'
if is_usual and ARGV[3] ~= '' and not ARGV[11] then
  local queue, me = KEYS[3], ARGV[8] or ''
  -- As in admit. Without a queue that works, there is no order.
  local first = queue and me ~= ''
    and redis.pcall('ZRANGEBYSCORE', queue, MIN_ARRIVAL, '+inf', 'LIMIT', '0', '1')[1]
  if not first or first == me then
    local token
    taken, token = take_free(KEYS[1], KEYS[2], me == '' and queue, ARGV[1], ARGV[2], ARGV[3])
    made = taken and taken.ok
    if made and first then redis.pcall('ZREM', queue, me, '!' .. me) end
    if token then return 'granted ' .. token end
    -- acquire.lua removes the entries of a shared lock that have ended, and tries again.
    if me ~= '' and not made then taken = nil end
  end
end
