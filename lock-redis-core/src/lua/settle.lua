-- Reads: call, expire_with_last, ownership, reply_or_error.
-- Sets: nothing.
--
-- Writes after a grant, so that WAIT on the same connection waits for both. KEYS: lock, fencing
-- counter. ARGV: owner.
local lock, counter_key = KEYS[1], KEYS[2]
local owner = ARGV[1]

local function settle()
  local state, kind, expires_at = ownership(lock, owner)
  if state == 'held' then
    local last = call('GET', counter_key)
    if not last then return {'unnumbered'} end
    if expires_at then expire_with_last(lock) end
    call('SET', counter_key, last, 'KEEPTTL')
  end
  return {state, kind}
end

return reply_or_error(settle)
