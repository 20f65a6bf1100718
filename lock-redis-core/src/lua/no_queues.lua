-- Reads: nothing.
-- Sets: no_queues.
--
-- Whether it is known that none of the wait queues from KEYS[first] on exists. One command for a
-- batch costs less than one for each lock. The right to it is optional, and a refusal would be
-- logged, so servers before 7, which cannot check a right, are not asked.
local function no_queues(first)
  local known, allowed = pcall(redis.acl_check_cmd, 'EXISTS', KEYS[first])
  -- Dragonfly has Lua 5.4, where the function is in `table`.
  return known and allowed and redis.pcall('EXISTS', (table.unpack or unpack)(KEYS, first)) == 0
end
