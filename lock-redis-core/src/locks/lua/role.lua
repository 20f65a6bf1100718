-- Reads: nothing.
-- Sets: nothing.
--
-- Finds out whether the server is a replica, and changes nothing. KEYS: a key that never exists.
-- Returns primary and perhaps the server's run ID, or the failure of a write on a replica. After
-- that failure the client connects again, because the address may lead to a new primary by now.
local absent_key = KEYS[1]

local REPLICA = {'failed', 'SET', 'READONLY the server is a replica'}

-- This needs no further rights.
local write = redis.pcall('SET', absent_key, '', 'XX')
if type(write) == 'table' and write.err and write.err:find('READONLY') then return REPLICA end

-- A replica can also accept writes. A user without the right to ask leaves no refusal in the log.
local known, allowed = pcall(function() return redis.acl_check_cmd('INFO', 'replication') end)
local info = (allowed or not known) and redis.pcall('INFO', 'replication')
if type(info) ~= 'string' then return {'primary'} end
if info:find('role:slave') or info:find('role:replica') then return REPLICA end
info = redis.pcall('INFO', 'server')
return {'primary', type(info) == 'string' and info:match('\nrun_id:(%x+)') or ''}
