-- Version 1 of the wire format. Do not change it.
local function release()
  local state, kind = ownership(KEYS[1], ARGV[1])
  if state == 'held' then
    call('DEL', KEYS[1])
    if ARGV[3] ~= '' then redis.pcall(ARGV[3], ARGV[2], '') end
  end
  return {state, kind}
end

return answer(release)
