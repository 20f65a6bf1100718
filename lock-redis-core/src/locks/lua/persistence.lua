-- Reads: nothing.
-- Sets: nothing.
--
-- Returns 1 or 0 for each: the server says that it has no append-only file, and that its memory is
-- used up. The permission is checked first, because the server logs refusals.
local exists, allowed = pcall(function() return redis.acl_check_cmd('INFO') end)
local info = (allowed or not exists) and redis.pcall('INFO')
if type(info) ~= 'string' then return {0, 0} end
local function field(name) return tonumber(info:match('\n' .. name .. ':(%d+)') or -1) end
local is_full = field('maxmemory') > 0 and field('used_memory') >= field('maxmemory')
return {field('aof_enabled') == 0 and 1 or 0, is_full and 1 or 0}
