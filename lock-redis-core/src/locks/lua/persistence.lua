-- Reads: nothing.
-- Sets: nothing.
--
-- Returns forgets if the server says that it has no append-only file, and otherwise nothing. The
-- right is checked first, because the server logs refusals.
local exists, allowed = pcall(function() return redis.acl_check_cmd('INFO', 'persistence') end)
local info = (allowed or not exists) and redis.pcall('INFO', 'persistence')
if type(info) == 'string' and info:find('\naof_enabled:0') then return {'forgets'} end
return {}
