-- Reads: nothing.
-- Sets: data.
--
-- What the key holds, if that is a string which no lock library would write.
local function data(key)
  local LONGEST_LOCK_VALUE = 512
  local value = redis.pcall('GETRANGE', key, '0', LONGEST_LOCK_VALUE)
  if type(value) ~= 'string' then return nil end
  if #value > LONGEST_LOCK_VALUE then
    return 'string of more than ' .. LONGEST_LOCK_VALUE .. ' bytes'
  end
  -- The parser refuses a byte order mark, and an escape for half of a surrogate pair.
  value = value:gsub('^\239\187\191', ''):gsub('\\u', '\\n')
  if value:find('^%s*[%[{]') and pcall(cjson.decode, value) then return 'string with JSON' end
end
