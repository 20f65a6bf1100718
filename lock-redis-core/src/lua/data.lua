-- Reads: call.
-- Sets: data.
--
-- Describes the value of a key if it is a string that may be the application's data, or another
-- library's lock. Returns nil for our own entries. `held`: the reply of `busy`, which has already
-- checked the mark of a sorted set.
local function data(key, held)
  if call('TYPE', key).ok ~= 'string' then return nil end
  local value, remaining = held[2], held[3]
  local function hex(count) return string.rep('[0-9a-f]', count) end
  -- An owner without a label is a UUID of version 4. That tells it from most other strings of 32
  -- hex digits, such as MD5 digests. With a label, the digits are not always random.
  local is_owner = value:find('^' .. hex(32) .. ':.')
    or value:find('^' .. hex(12) .. '4' .. hex(3) .. '[89ab]' .. hex(15) .. '$')
  if not is_owner then return 'string that fencelock did not write' end
  if remaining < 0 then return 'string without an expiry' end
end
