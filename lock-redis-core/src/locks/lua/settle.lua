-- Reads: answer, call, expire_with_last, ownership.
-- Sets: nothing.
--
-- Writes after a grant, so that WAIT on the same connection waits for both. KEYS: lock, fencing
-- counter. ARGV: owner.
local function settle()
  local state, kind, ends = ownership(KEYS[1], ARGV[1])
  if state == 'held' then
    local last = call('GET', KEYS[2])
    if not last then return {'unnumbered'} end
    if ends then expire_with_last(KEYS[1]) end
    call('SET', KEYS[2], last, 'KEEPTTL')
  end
  return {state, kind}
end

return answer(settle)
