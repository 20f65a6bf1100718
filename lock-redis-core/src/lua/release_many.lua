-- Reads: LONGEST_OWNER, OWNER_RANGE_END, publish, size, try_on_keys.
-- Sets: nothing.
--
-- Releases a batch of locks with one DEL, if each owner holds its lock alone and no lock has a wait
-- queue. Otherwise it changes nothing, and release_held.lua behind this in the same script goes on.
if size > 1 then
  local try = redis.pcall
  local first_queue = size + 1
  local is_fast_path = not KEYS[first_queue] or try_on_keys('EXISTS', first_queue, #KEYS) == 0
  local values = is_fast_path and try_on_keys('MGET', 1, size) or {}
  local seen = {}
  for i = 1, size do
    local lock, owner = KEYS[i], ARGV[2 * i - 1]
    -- Of two releases of one lock, only the first finds it held.
    is_fast_path = is_fast_path and not seen[lock] and #owner > 0 and #owner <= LONGEST_OWNER
      and (values[i] or try('GETRANGE', lock, '0', OWNER_RANGE_END)) == owner
    seen[lock] = true
  end
  if is_fast_path and type(try('DEL', (table.unpack or unpack)(KEYS, 1, size))) == 'number' then
    if publish ~= '' then
      for i = 1, size do
        local wake = ARGV[2 * i]
        try(publish, wake, '')
      end
    end
    return 'released ' .. string.rep('h', size)
  end
end
