-- Reads: reply_or_error.
-- Sets: read_each.
--
-- Calls `read` with the keys of each of `size` locks. KEYS: the locks, then their fencing counters,
-- then perhaps their wait queues. Returns the reply of a single lock, or `each REPLY..` for
-- several, so one lock that fails does not stop the others.
local function read_each(size, read)
  local replies = {'each'}
  for i = 1, size do
    replies[i + 1] = reply_or_error(read, KEYS[i], KEYS[size + i], KEYS[2 * size + i])
  end
  return size == 1 and replies[2] or replies
end
