-- Reads: nothing.
-- Sets: data.
--
-- What the key holds, if that is a string which no lock library would write.
local function data(key)
  local value = redis.pcall('GETRANGE', key, '0', '512')
  if type(value) ~= 'string' then return nil end
  if #value > 512 then return 'string of more than 512 bytes' end
  -- The parser refuses a byte order mark, and an escape for half of a surrogate pair.
  value = value:gsub('^\239\187\191', ''):gsub('\\u', '\\n')
  if value:find('^%s*[%[{]') and pcall(cjson.decode, value) then return 'string with JSON' end
end
