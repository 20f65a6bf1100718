-- Reads: nothing.
-- Sets: keep_queue.
--
-- Keeps a wait queue for at least `time` (ms).
local function keep_queue(queue, time)
  if redis.call('PTTL', queue) < time then redis.call('PEXPIRE', queue, time) end
end
