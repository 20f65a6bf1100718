-- Reads: nothing.
-- Sets: try_on_keys.
--
-- Runs one command on KEYS[first] to KEYS[last], which costs less than one for each lock. The
-- permission for it is optional, and a denial would be logged. So this returns false without the
-- permission, and on servers before 7, which cannot check it.
local function try_on_keys(command, first, last)
  local known, allowed = pcall(redis.acl_check_cmd, command, KEYS[first])
  -- Dragonfly has Lua 5.4, where the function is in `table`.
  return known and allowed and redis.pcall(command, (table.unpack or unpack)(KEYS, first, last))
end
