-- Reads: answer, busy.
-- Sets: nothing.
--
-- Returns the holder of a lock. Reads only. KEYS: lock, fencing counter.
local lock, fence = KEYS[1], KEYS[2]

return answer(busy, lock, fence)
