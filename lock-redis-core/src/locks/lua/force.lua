-- Reads: answer, busy, call, reserve.
-- Sets: nothing.
--
-- Takes a lock from its holders, for operators. KEYS: lock, fencing counter. ARGV: wake channel,
-- 'PUBLISH', 'SPUBLISH' or '', how long the counter is kept (ms, see reserve), 'unless data' or ''.
-- Returns busy with the holder, and with a token above the holder's.

-- What the key holds, if that is a string which no lock library would write.
local function data(key)
  local value = redis.pcall('GETRANGE', key, '0', '512')
  if type(value) ~= 'string' then return nil end
  if #value > 512 then return 'string of more than 512 bytes' end
  -- The parser refuses a byte order mark, and an escape for half of a surrogate pair.
  value = value:gsub('^\239\187\191', ''):gsub('\\u', '\\n')
  if value:find('^%s*[%[{]') and pcall(cjson.decode, value) then return 'string with JSON' end
end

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
