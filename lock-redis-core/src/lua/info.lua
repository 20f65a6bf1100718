-- Reads: nothing.
-- Sets: report.
--
-- Reads the facts about this server, and changes nothing. `report` is info and the wanted lines of
-- INFO; denied if the user lacks the permission for INFO; or hidden if the server does not tell.
local function read_info()
  -- The server logs each denied command, so ask for the permission first. That needs Redis 7.
  local is_known, is_allowed = pcall(function() return redis.acl_check_cmd('INFO') end)
  if is_known and not is_allowed then return {'denied'} end

  -- Redis Enterprise forbids INFO in scripts, even for a user with the permission.
  local info = redis.pcall('INFO')
  if type(info) ~= 'string' then
    local is_denied = type(info) == 'table' and info.err and info.err:find("script can't")
    return {is_denied and 'denied' or 'hidden'}
  end

  -- The fields that `Facts::from_info` and marker.lua parse.
  local fields = {
    'role', 'run_id', 'master_replid', 'master_replid2', 'uptime_in_seconds', 'server_time_usec',
    'maxmemory', 'maxmemory_policy', 'used_memory', 'aof_enabled',
  }
  local lines = ''
  for _, field in ipairs(fields) do
    -- A search by pattern would take several times as long as INFO itself.
    local start = info:find('\n' .. field .. ':', 1, true)
    lines = lines .. (start and info:match('^\n[%w_]+:[%w-]+', start) or '')
  end
  return {'info', lines}
end

local report = read_info()
