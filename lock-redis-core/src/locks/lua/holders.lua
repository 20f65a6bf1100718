-- Reads: UNLIMITED, call, count, is_shared, looks.
-- Sets: count, least, look, looks.
--
-- Reads `count` and `least` of a lock, and removes the entries of a shared lock that have ended. If
-- there are too many, the limits of some still count, until the next run removes them.
local function look(key, ms)
  count, least = 1, 1
  local kind = call('TYPE', key).ok
  if kind == 'none' then
    count, least = 0, UNLIMITED
  elseif kind == 'zset' and is_shared(key) then
    local ended = call('ZRANGEBYSCORE', key, UNLIMITED + 1, ms, 'LIMIT', 0, looks)
    looks = looks - #ended
    for _, owner in ipairs(ended) do
      call('ZREM', key, owner, '#' .. owner)
    end
    count, least = call('ZCOUNT', key, ms + 1, '+inf'), UNLIMITED
    if count == 0 then
      call('DEL', key)
    else
      least = tonumber(call('ZRANGE', key, 1, 1, 'WITHSCORES')[2])
    end
  end
end
