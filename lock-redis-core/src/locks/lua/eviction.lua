-- Reads: answer, call.
-- Sets: nothing.
--
-- Whether this server evicts keys with a ttl when its memory is used up. Returns keeps; evicts and
-- the policy; or untold if there is no INFO, or the user has no right to it. The right is checked
-- first, because the server logs refusals.
local function eviction()
  local exists, allowed = pcall(redis.acl_check_cmd, 'INFO', 'memory')
  if not exists or not allowed then return {'untold'} end
  local info = call('INFO', 'memory')
  local limit, policy = info:match('\nmaxmemory:(%d+)'), info:match('\nmaxmemory_policy:([%w-]+)')
  if not limit or not policy then return {'untold'} end
  if limit == '0' or policy == 'noeviction' then return {'keeps'} end
  return {'evicts', policy}
end

return answer(eviction)
