-- Reads: report.
-- Sets: nothing.
--
-- Finds out whether the server is a replica, and changes nothing. KEYS: a key that never exists.
-- Returns the report of info.lua, or the failure of a write on a replica. After that failure the
-- client connects again, because the address may lead to a new primary by now.
local absent_key = KEYS[1]

local REPLICA = {'failed', 'SET', 'READONLY the server is a replica'}

-- This needs no further rights.
local write = redis.pcall('SET', absent_key, '', 'XX')
if type(write) == 'table' and write.err and write.err:find('READONLY') then return REPLICA end

-- A replica can also accept writes.
local lines = report[2] or ''
if lines:find('role:slave') or lines:find('role:replica') then return REPLICA end
return report
