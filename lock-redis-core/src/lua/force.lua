-- Reads: busy, call, data, reply_or_error, reserve.
-- Sets: nothing.
--
-- Takes a lock from its holders, for operators. KEYS: lock, fencing counter. ARGV: wake channel,
-- 'PUBLISH', 'SPUBLISH' or '', how long the counter is kept (ms, see reserve).
-- Returns busy with the holder, and with a token above the holder's; or conflict, see data.lua.
local lock, counter_key = KEYS[1], KEYS[2]
local wake, publish, counter_ttl = ARGV[1], ARGV[2], ARGV[3]

local function force()
  local reply = busy(lock, counter_key)
  -- After a restart, a holder could otherwise reclaim the lock that the operator has seen free.
  if reply[1] == 'absent' and counter_ttl ~= '' then pcall(reserve, counter_key, 1, counter_ttl) end
  if reply[1] ~= 'busy' then return reply end
  local found = data(lock, reply)
  if found then return {'conflict', found} end
  local reserved = reserve(counter_key, 1, counter_ttl)
  if reserved[1] ~= 'granted' then return reserved end
  call('DEL', lock)
  if publish ~= '' then redis.pcall(publish, wake, '') end
  reply[4] = reserved[2]
  return reply
end

return reply_or_error(force)
