-- Reads: answer, call, expire_with_last, ownership.
-- Sets: nothing.
--
-- Writes after a grant, so that WAIT on the same connection waits for both. KEYS: lock, fencing
-- counter. ARGV: owner.
local lock, fence = KEYS[1], KEYS[2]
local owner = ARGV[1]

local function settle()
  local state, kind, ends = ownership(lock, owner)
  if state == 'held' then
    local last = call('GET', fence)
    if not last then return {'unnumbered'} end
    if ends then expire_with_last(lock) end
    call('SET', fence, last, 'KEEPTTL')
  end
  return {state, kind}
end

return answer(settle)
