-- Reads: take_free, try_on_keys.
-- Sets: nothing.
--
-- Takes those of several locks that are free and have no waiters. KEYS: locks, then their fencing
-- counters, then their wait queues if waiters are served in order. ARGV: ttl (ms), how long a
-- counter is kept (ms), owner of each lock. Returns the token of all grants, and a letter for each
-- lock: granted, ? if its entry may remain, - if nothing was changed and acquire.lua must answer.
local KEYS, ARGV = KEYS, ARGV
local size = #ARGV - 2
local first_queue = 2 * size + 1

local time = redis.pcall('TIME')
if not time[2] then return 'granted 0 ' .. string.rep('-', size) end
local micros = time[1] * 1000000 + time[2]
local now = string.format('%.0f', micros)
-- Redis rewrites each PX as PXAT for its replicas, which adds a third to the cost of the command.
local start = math.ceil(micros / 1000)
local expiry = string.format('%.0f', start + ARGV[1])
local counter_expiry = string.format('%.0f', start + ARGV[2])

local has_queues = KEYS[first_queue] and try_on_keys('EXISTS', first_queue, #KEYS) ~= 0
local letters = {}
for i = 1, size do
  local lock, counter_key, owner = KEYS[i], KEYS[size + i], ARGV[i + 2]
  local queue = has_queues and KEYS[2 * size + i]
  local set_reply, token =
    take_free(lock, counter_key, queue, owner, 'PXAT', expiry, counter_expiry, now)
  if token then
    letters[i] = 'g'
  else
    local may_remain = set_reply and set_reply.ok and redis.pcall('DEL', lock) ~= 1
    letters[i] = may_remain and '?' or '-'
  end
end
return 'granted ' .. now .. ' ' .. table.concat(letters)
