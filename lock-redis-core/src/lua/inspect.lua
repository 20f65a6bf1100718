-- Reads: busy, read_each.
-- Sets: nothing.
--
-- Returns the holder of each lock. Reads only. KEYS: locks, then their fencing counters.
return read_each(math.floor(#KEYS / 2), busy)
