-- Reads: LONGEST_OWNER, OWNER_RANGE_END, leaving_waiter, publish, size.
-- Sets: to_serve, unreleased.
--
-- Releases the locks that their owners hold alone, which is the most common case.

local try = redis.pcall

-- For serve.lua: the indexes of the released locks that have waiters, or nil.
local to_serve
-- For release.lua: maps the index of each remaining lock to whether it has waiters, or nil.
local unreleased

for i = 1, size do
  local lock, queue, owner, wake = KEYS[i], KEYS[size + i], ARGV[2 * i - 1], ARGV[2 * i]
  -- A queue without waiters has at most one member: see serve.lua. An error counts as none.
  local waiting = queue and try('ZCARD', queue) or 0
  local has_waiters = waiting ~= 0 and type(waiting) == 'number' and waiting > 1
  if #owner > 0 and #owner <= LONGEST_OWNER and not leaving_waiter
    and try('GETRANGE', lock, '0', OWNER_RANGE_END) == owner and try('DEL', lock) == 1 then
    if has_waiters then
      to_serve = to_serve or {}
      to_serve[#to_serve + 1] = i
    elseif publish ~= '' then
      try(publish, wake, '')
    end
  else
    unreleased = unreleased or {}
    unreleased[i] = has_waiters
  end
end
if not to_serve and not unreleased then
  return size == 1 and 'released h' or 'released ' .. string.rep('h', size)
end
