-- Reads: no_queues, take_free.
-- Sets: nothing.
--
-- Takes those of several locks that are free and have no waiters. KEYS: locks, then their fencing
-- counters, then their wait queues if waiters are served in order. ARGV: ttl (ms), how long a
-- counter is kept (ms), owner of each lock. Returns the token of all grants, and a letter for each
-- lock: granted, ? if its entry may remain, - if nothing was changed and acquire.lua must answer.
local letters, count, now = {}, #ARGV - 2, nil
local has_queues = KEYS[2 * count + 1] and not no_queues(2 * count + 1)
for i = 1, count do
  local lock, queue = KEYS[i], has_queues and KEYS[2 * count + i]
  local taken, token = take_free(lock, KEYS[count + i], queue, ARGV[i + 2], ARGV[1], ARGV[2], now)
  if token then
    now, letters[i] = token, 'g'
  else
    letters[i] = taken and taken.ok and redis.pcall('DEL', lock) ~= 1 and '?' or '-'
  end
end
return 'granted ' .. (now or 0) .. ' ' .. table.concat(letters)
