-- Reads: answer, busy, call, data, reserve.
-- Sets: nothing.
--
-- Takes a lock from its holders, for operators. KEYS: lock, fencing counter. ARGV: wake channel,
-- 'PUBLISH', 'SPUBLISH' or '', how long the counter is kept (ms, see reserve), 'unless data' or ''.
-- Returns busy with the holder, and with a token above the holder's.

local function force()
  local reply = busy(KEYS[1], KEYS[2])
  if reply[1] ~= 'busy' then return reply end
  local found = ARGV[4] == 'unless data' and data(KEYS[1])
  if found then return {'conflict', found} end
  local reserved = reserve(KEYS[2], 1, ARGV[3])
  if reserved[1] ~= 'granted' then return reserved end
  call('DEL', KEYS[1])
  if ARGV[2] ~= '' then redis.pcall(ARGV[2], ARGV[1], '') end
  reply[4] = reserved[2]
  return reply
end

return answer(force)
