-- Reads: no_queues, take_free.
-- Sets: nothing.
--
-- Takes those of several locks that are free and have no waiters. KEYS: locks, then their fencing
-- counters, then their wait queues if waiters are served in order. ARGV: ttl (ms), how long a
-- counter is kept (ms), owner of each lock. Returns the token of all grants, and a letter for each
-- lock: granted, ? if its entry may remain, - if nothing was changed and acquire.lua must answer.
local ttl, counter_ttl = ARGV[1], ARGV[2]
local size = #ARGV - 2
local first_queue = 2 * size + 1

local has_queues = KEYS[first_queue] and not no_queues(first_queue)
local letters = {}
local now
for i = 1, size do
  local lock, counter_key, owner = KEYS[i], KEYS[size + i], ARGV[i + 2]
  local queue = has_queues and KEYS[2 * size + i]
  local set_reply, token = take_free(lock, counter_key, queue, owner, ttl, counter_ttl, now)
  if token then
    now = token
    letters[i] = 'g'
  else
    local may_remain = set_reply and set_reply.ok and redis.pcall('DEL', lock) ~= 1
    letters[i] = may_remain and '?' or '-'
  end
end
return 'granted ' .. (now or 0) .. ' ' .. table.concat(letters)
