-- Reads: LONGEST_OWNER, MAX_TOKEN, OWNER_RANGE_END, RECHECK, TOKEN_DIGITS, WOKEN, arrival,
--   counter_key, early_set_reply, enqueue, first_waiter, is_fast_path, lock, owner, queue, waiter.
-- Sets: nothing.
--
-- Queues an exclusive waiter in the two states between which a contended lock alternates. The
-- replies must equal those of `wait` in acquire.lua, whose functions cost more to define than this
-- part costs to run. In any other state this part only reads, and acquire.lua goes on.
if is_fast_path and queue and waiter ~= '' and not early_set_reply then
  local try = redis.pcall
  local kind = try('TYPE', lock).ok
  local time = (kind == 'string' or kind == 'none') and try('TIME')
  local us = time and time[2] and time[1] * 1000000 + time[2]
  local ms = us and math.floor(us / 1000)

  if ms and kind == 'string' then
    -- The lock has an exclusive holder, which may be an earlier copy of this request.
    local holder = try('GETRANGE', lock, '0', OWNER_RANGE_END)
    local is_other_owner = type(holder) == 'string' and holder ~= owner and #holder <= LONGEST_OWNER
    local time_left = is_other_owner and try('PTTL', lock)
    if type(time_left) == 'number' then
      -- As in last_token. A broken counter does not make the lock less busy.
      local counter = try('GET', counter_key)
      local is_number = type(counter) == 'string' and #counter <= TOKEN_DIGITS
        and counter:find('^%d+$')
      local token = is_number and tonumber(counter) or 0
      if token > MAX_TOKEN then token = 0 end
      return enqueue({'busy', holder, time_left, token, 0, RECHECK}, ms, us)
    end
  elseif ms and first_waiter and first_waiter ~= waiter and first_waiter:find('^1:') then
    -- As in admit: the free lock is kept for an exclusive waiter that was woken and is alive.
    local alive_until = tonumber(try('ZSCORE', queue, '!' .. first_waiter)) or 0
    local is_kept = alive_until > ms and alive_until % 1 == WOKEN
    -- A caller that was removed from the queue can have arrived before that waiter.
    if is_kept and arrival ~= '' then
      is_kept = tonumber(try('ZSCORE', queue, first_waiter)) <= tonumber(arrival)
    end
    if is_kept then return enqueue({'busy', '', -1, 0, 0, RECHECK}, ms, us) end
  end
end
