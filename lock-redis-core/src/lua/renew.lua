-- Reads: call, clock, expire_with_last, ownership, reply_for_each.
-- Sets: nothing.
--
-- Renews entries, and never creates one. KEYS: locks, then perhaps their fencing counters. ARGV:
-- how long a counter outlasts its lock (ms), or '' without counters; the owner of each lock; then
-- the terms, once for all locks or for each: ttl (ms), '1' to shorten too.
local counter_margin = ARGV[1]
local size = counter_margin == '' and #KEYS or #KEYS / 2
local is_uniform = #ARGV == size + 3

local function renew(i)
  local lock, counter_key = KEYS[i], KEYS[size + i]
  local terms = size + 2 * (is_uniform and 1 or i)
  local owner, ttl = ARGV[i + 1], ARGV[terms]
  local may_shorten = ARGV[terms + 1] == '1'
  local state, kind, expires_at = ownership(lock, owner)
  if state ~= 'held' then return kind and {state, kind} or state end
  if expires_at then
    local renewed = clock() + 1 + ttl
    if may_shorten or expires_at < renewed then
      -- Removes nothing. A full server refuses ZADD, unless the script has sent a write before.
      call('ZREM', lock, '')
      call('ZADD', lock, 'XX', string.format('%.0f', renewed), owner)
    end
    -- Also without a ZADD, because an earlier renewal may have failed between the two.
    expire_with_last(lock)
  -- An entry without an expiry (PTTL -1, after a PERSIST) gets one again.
  elseif may_shorten or call('PTTL', lock) - ttl < 0 then
    call('PEXPIRE', lock, ttl)
  end
  -- Each change goes to the replicas and the log, so a tenth of the margin may pass first.
  local left = counter_key and redis.pcall('PTTL', counter_key)
  if type(left) == 'number' and left >= 0 and left < ttl + 0.9 * counter_margin then
    redis.pcall('PEXPIRE', counter_key, ttl + counter_margin)
  end
  return state
end

return reply_for_each('renewed', size, renew)
