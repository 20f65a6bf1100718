-- Reads: LONGEST_OWNER, OWNER_RANGE_END.
-- Sets: awaited, leaver, others, publish, size.
--
-- Releases the locks that their owners hold alone, which is the most common case. It comes before
-- the functions are defined, because a script costs what it runs. If there is more to do, serve.lua
-- or release.lua behind this in the same script returns the answer. KEYS and ARGV are described in
-- release.lua.

local try = redis.pcall
local size = math.floor((#ARGV - 1) / 2)
local publish, leaver = ARGV[2 * size + 1], ARGV[2 * size + 2]

-- For serve.lua: the numbers of the released locks that have waiters. For release.lua: whether each
-- lock that is not released yet has waiters.
local awaited, others

for i = 1, size do
  local lock, queue, owner = KEYS[i], KEYS[size + i], ARGV[2 * i - 1]
  -- A queue without waiters has at most one member: see serve.lua. An error counts as none.
  local waiting = queue and try('ZCARD', queue) or 0
  local has_waiters = waiting ~= 0 and type(waiting) == 'number' and waiting > 1
  if #owner > 0 and #owner <= LONGEST_OWNER and not leaver
    and try('GETRANGE', lock, '0', OWNER_RANGE_END) == owner and try('DEL', lock) == 1 then
    if has_waiters then
      awaited = awaited or {}
      awaited[#awaited + 1] = i
    elseif publish ~= '' then
      try(publish, ARGV[2 * i], '')
    end
  else
    others = others or {}
    others[i] = has_waiters
  end
end
if not awaited and not others then
  return size == 1 and 'released h' or 'released ' .. string.rep('h', size)
end
