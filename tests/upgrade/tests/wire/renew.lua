-- Version 1 of the wire format. Do not change it.
local function renew(lock, owner, ttl, exactly)
  local state, kind = ownership(lock, owner)
  if state == 'held' and (exactly == '1' or call('PTTL', lock) < tonumber(ttl)) then
    call('PEXPIRE', lock, ttl)
  end
  return {state, kind}
end

local LETTERS = {held = 'h', absent = 'a', taken = 't'}
local letters, others = {}, {}
for i, lock in ipairs(KEYS) do
  local reply = answer(renew, lock, ARGV[3 * i - 2], ARGV[3 * i - 1], ARGV[3 * i])
  letters[i] = LETTERS[reply[1]] or '?'
  if letters[i] == '?' then others[#others + 1] = reply end
end
return {'renewed', table.concat(letters), unpack(others)}
