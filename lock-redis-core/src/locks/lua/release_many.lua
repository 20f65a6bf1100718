-- Reads: LONGEST_OWNER, OWNER_RANGE_END, no_queues.
-- Sets: nothing.
--
-- Releases a batch of locks with one DEL, if each owner holds its lock alone and no lock has a wait
-- queue. Otherwise it changes nothing, and release_held.lua behind this in the same script goes on.
-- KEYS and ARGV are described in release.lua.
if ARGV[5] then
  local KEYS, ARGV, try = KEYS, ARGV, redis.pcall
  local size, publish = math.floor(#ARGV / 2), ARGV[#ARGV]
  local is_usual, seen = not KEYS[size + 1] or no_queues(size + 1), {}
  for i = 1, size do
    local lock, owner = KEYS[i], ARGV[2 * i - 1]
    -- Of two releases of one lock, only the first finds it held.
    is_usual = is_usual and not seen[lock] and #owner > 0 and #owner <= LONGEST_OWNER
      and try('GETRANGE', lock, '0', OWNER_RANGE_END) == owner
    seen[lock] = true
  end
  if is_usual and type(try('DEL', (table.unpack or unpack)(KEYS, 1, size))) == 'number' then
    if publish ~= '' then
      for i = 1, size do try(publish, ARGV[2 * i], '') end
    end
    return 'released ' .. string.rep('h', size)
  end
end
