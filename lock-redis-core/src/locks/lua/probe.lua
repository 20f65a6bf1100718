-- Reads: nothing.
-- Sets: nothing.
--
-- Deletes a marker that was written over another connection. KEYS: the marker. Returns found if
-- both connections lead to the same database, or else absent.
local marker = KEYS[1]

return {redis.call('DEL', marker) == 1 and 'found' or 'absent'}
