-- Reads: answer, busy.
-- Sets: nothing.
--
-- Returns the holder of a lock. Reads only. KEYS: lock, fencing counter.
return answer(busy, KEYS[1], KEYS[2])
