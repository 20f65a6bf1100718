local function no_queues(first)
  local known, allowed = pcall(redis.acl_check_cmd, 'EXISTS', KEYS[first])
  return known and allowed and redis.pcall('EXISTS', (table.unpack or unpack)(KEYS, first)) == 0
end
if ARGV[5] then
  local KEYS, ARGV, try = KEYS, ARGV, redis.pcall
  local size, publish = math.floor(#ARGV / 2), ARGV[#ARGV]
  local is_usual, seen = not KEYS[size + 1] or no_queues(size + 1), {}
  for i = 1, size do
    local lock, owner = KEYS[i], ARGV[2 * i - 1]
    is_usual = is_usual and not seen[lock] and #owner > 0 and #owner <= 161
      and try('GETRANGE', lock, '0', '161') == owner
    seen[lock] = true
  end
  if is_usual and type(try('DEL', (table.unpack or unpack)(KEYS, 1, size))) == 'number' then
    if publish ~= '' then
      for i = 1, size do try(publish, ARGV[2 * i], '') end
    end
    return 'released ' .. string.rep('h', size)
  end
end
local try = redis.pcall
local size = math.floor((#ARGV - 1) / 2)
local publish, leaver = ARGV[2 * size + 1], ARGV[2 * size + 2]
local awaited, others
for i = 1, size do
  local lock, queue, owner = KEYS[i], KEYS[size + i], ARGV[2 * i - 1]
  local waiting = queue and try('ZCARD', queue) or 0
  local has_waiters = waiting ~= 0 and type(waiting) == 'number' and waiting > 1
  if #owner > 0 and #owner <= 161 and not leaver
    and try('GETRANGE', lock, '0', '161') == owner and try('DEL', lock) == 1 then
    if has_waiters then
      awaited = awaited or {}
      awaited[#awaited + 1] = i
    elseif publish ~= '' then
      try(publish, ARGV[2 * i], '')
    end
  else
    others = others or {}
    others[i] = has_waiters
  end
end
if not awaited and not others then
  return size == 1 and 'released h' or 'released ' .. string.rep('h', size)
end
local RECHECK, WOKEN = 1000, 0.5 -- ms
local looks = 1000
local count, least
local function keep_queue(queue, time)
  if redis.call('PTTL', queue) < time then redis.call('PEXPIRE', queue, time) end
end
local function admit(queue, publish, wake, ms, delay, me, arrival)
  local call = redis.call
  local holders, limit, admitted, waiters, i = count, least, 0, {}, 0
  while true do
    i = i + 1
    if not waiters[i] then
      waiters, i = call('ZRANGEBYSCORE', queue, '1e15', arrival or '+inf',
        'LIMIT', tostring(admitted), tostring(admitted + 1)), 1
    end
    local waiter = waiters[i]
    if not waiter or waiter == me then return holders, limit, admitted > 0 end
    if looks <= 0 then return holders, 0, admitted > 0 end
    looks = looks - 1
    local alive = '!' .. waiter
    local its_limit, client, number = waiter:match('^(%d+):([^.]*)%.(%d+)$')
    local ends = tonumber(its_limit and call('ZSCORE', queue, alive) or 0)
    local fits = ends > ms and holders < math.min(limit, tonumber(its_limit))
    local is_woken = fits and ends % 1 ~= 0
    if ends > ms and not is_woken then
      local message = number .. ' ' .. (fits and delay or 'ping')
      local heard = redis.pcall(publish, wake .. ':' .. client, message)
      if type(heard) == 'number' and heard > 0 then
        if not fits then return holders, 0, true end
        call('ZADD', queue, ends + WOKEN, alive)
        is_woken = true
      end
    end
    if is_woken then
      holders, limit, admitted = holders + 1, math.min(limit, tonumber(its_limit)), admitted + 1
      if holders >= limit then return holders, limit, true end
    else
      call('ZREM', queue, waiter, alive)
    end
  end
end
local function tell(wake, waiter, message)
  local client, number = waiter:match('^1:([^.]*)%.(%d+)$')
  return client and tonumber(redis.pcall(publish, wake .. ':' .. client, number .. ' ' .. message))
end
local function grant(lock, queue, fence, wake, us, slot, first)
  local call, ms = redis.call, us / 1000
  local waiter, ends, ttl, keep, tokens, nonce, owner =
    slot:match('^%?(%S+) (%d+) (%d+) (%d+) (%d+) (%d+) (.*)$')
  if waiter ~= first or tonumber(ends) < ms then return end
  if tonumber(call('ZSCORE', queue, 'window') or 0) <= ms then return end
  local last = redis.pcall('GET', fence)
  if (tonumber(last or 0) or us) >= us then return end
  if (tell(wake, waiter, 'ping') or 0) == 0 then return end
  call('SET', fence, string.format('%.0f', us + tokens - 1), 'PX', keep)
  if not call('SET', lock, owner, 'NX', 'PX', ttl) then return end
  call('ZREM', queue, waiter, '!' .. waiter)
  tell(wake, waiter, string.format('granted %s %.0f', nonce, us))
  return true
end
local function pass_on(lock, queue, fence, wake, us)
  local slot = redis.call('ZRANGEBYSCORE', queue, '-1', '-1')[1]
  if slot then redis.call('ZREM', queue, slot) end
  local waiters = redis.call('ZRANGEBYSCORE', queue, '1e15', '+inf', 'LIMIT', '0', '2')
  if not (fence and waiters[1] and waiters[1]:find('^1:')) then return end
  local is_granted = slot and grant(lock, queue, fence, wake, us, slot, waiters[1])
  if waiters[2] and (tell(wake, waiters[2], 'next') or 0) > 0 then
    redis.call('ZADD', queue, '-1', '?' .. waiters[2])
  end
  return is_granted
end
local SHORTEST, STEP, LONGEST, DELAY = 100, 15, 1000, '3' -- ms
local function serve(queue, wake, released, ms)
  local delay = '0'
  if released and count == 0 and ms - (redis.call('ZSCORE', queue, 'window') or 0) >= 0 then
    redis.pcall(publish, wake, 'window')
    local window = math.min(SHORTEST + STEP * redis.call('ZCARD', queue), LONGEST)
    redis.call('ZADD', queue, ms + window, 'window')
    keep_queue(queue, window)
    delay = DELAY
  end
  return (select(3, admit(queue, publish, wake, ms, delay)))
end
local now
local function serve_released(i)
  now = now or redis.call('TIME')
  local fence, us = size == 1 and KEYS[3], now[1] * 1000000 + now[2]
  if pass_on(KEYS[i], KEYS[size + i], fence, ARGV[2 * i], us) then return true end
  count, least = 0, math.huge
  return serve(KEYS[size + i], ARGV[2 * i], true, math.floor(us / 1000))
end
for _, i in ipairs(awaited or {}) do
  local ok, next = pcall(serve_released, i)
  if not (ok and next) and publish ~= '' then redis.pcall(publish, ARGV[2 * i], '') end
end
if not others then return 'released ' .. string.rep('h', size) end
local MARK, UNLIMITED = '#fencelock', 1000000000
local LONGEST_OWNER = 161
local step = 'a script'
local function call(command, ...)
  step = command
  return redis.call(command, ...)
end
local function answer(body, ...)
  local ok, reply = pcall(body, ...)
  if ok then return reply end
  return {'failed', step, type(reply) == 'table' and reply.err or tostring(reply)}
end
local function answer_each(word, size, each)
  local known = {held = 'h', absent = 'a', taken = 't'}
  local letters, result = {}, {word, ''}
  for i = 1, size do
    local reply = answer(each, i)
    letters[i] = known[reply] or '?'
    if letters[i] == '?' then result[#result + 1] = reply end
  end
  result[2] = table.concat(letters)
  return result
end
local time
local function clock()
  time = time or call('TIME')
  local us = time[1] * 1000000 + time[2]
  return math.floor(us / 1000), us
end
local function expire_with_last(key)
  local last = call('ZRANGE', key, -1, -1, 'WITHSCORES')
  if tonumber(last[2]) <= UNLIMITED then call('DEL', key) else call('PEXPIREAT', key, last[2]) end
end
local function refusal(...)
  if not redis.acl_check_cmd then return end
  local answered, result = pcall(redis.acl_check_cmd, ...)
  if answered then return not result and 'NOPERM' or nil end
  local text = type(result) == 'table' and result.err or tostring(result)
  return text:find('Invalid command') and 'ERR unknown command' or nil
end
local function is_shared(key)
  if refusal('ZSCORE', key, MARK) then return false end
  local score = redis.pcall('ZSCORE', key, MARK)
  return score and type(score) ~= 'table'
end
local function shared_ownership(key, owner)
  if not is_shared(key) then return 'conflict', 'zset' end
  local ms, ends = clock(), #owner > 0 and call('ZSCORE', key, owner)
  if ends and tonumber(ends) > ms then return 'held', nil, tonumber(ends) end
  return call('ZCOUNT', key, ms + 1, '+inf') == 0 and 'absent' or 'taken'
end
local function ownership(key, owner)
  step = 'GETRANGE'
  local value = redis.pcall('GETRANGE', key, '0', #owner > LONGEST_OWNER and #owner or '161')
  if value == owner and #owner > 0 then return 'held' end
  if type(value) == 'string' and #value > 0 then return 'taken', nil, nil, value end
  local kind = call('TYPE', key).ok
  if kind == 'none' then return 'absent' end
  if kind == 'zset' then return shared_ownership(key, owner) end
  if kind ~= 'string' then return 'conflict', kind end
  if type(value) == 'table' then
    step = 'GETRANGE'
    error(value.err, 0)
  end
  return 'taken', nil, nil, value
end
local function last_token(fence)
  step = 'GET'
  local text = redis.pcall('GET', fence)
  if not text then return 0 end
  if type(text) == 'table' then
    if text.err:find('^WRONGTYPE') then return nil, 'a ' .. call('TYPE', fence).ok end
    error(text.err, 0)
  end
  local last = #text <= 16 and text:find('^%d+$') and tonumber(text)
  if not last then return nil, 'text that is no number' end
  if last > 9007199254740991 then return nil, 'a number beyond 2^53' end
  return last
end
local function reserve(fence, tokens, keep)
  local last, problem = last_token(fence)
  if not last then return {'counter', problem} end
  if last >= 9007199254740928 then return {'counter', 'a number beyond 2^53 - 64'} end
  if keep == '' then
    local newest = last + tokens
    call('SET', fence, string.format('%.0f', newest))
    return {'granted', last + 1, newest}
  end
  local _, now = clock()
  local first = math.max(last + 1, now)
  local newest = first + tokens - 1
  keep = keep + math.ceil((newest - now) / 1000)
  call('SET', fence, string.format('%.0f', newest), 'PX', string.format('%.0f', keep))
  return {'granted', first, newest}
end
local function busy(key, fence, head)
  local kind = head and 'string' or call('TYPE', key).ok
  if kind == 'none' then return {'absent'} end
  local ok, last = pcall(last_token, fence)
  last = ok and last or 0
  if kind == 'string' then
    head = head or call('GETRANGE', key, '0', '161')
    if #head > LONGEST_OWNER then head = '' end
    return {'busy', head, call('PTTL', key), last, 0}
  end
  local state = kind == 'zset' and shared_ownership(key, '') or 'conflict'
  if state == 'conflict' then return {'conflict', kind} end
  if state == 'absent' then return {'absent'} end
  local ms, longest = clock(), call('ZRANGE', key, -1, -1, 'WITHSCORES')
  local others = call('ZCOUNT', key, ms + 1, '+inf') - 1
  return {'busy', longest[1], math.floor(longest[2] - ms - 1), last, others}
end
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
local function leave_and_serve(lock, queue, wake, released)
  local ms = clock()
  if leaver then call('ZREM', queue, leaver, '!' .. leaver) end
  look(lock, ms)
  return least == 1 or serve(queue, wake, released, ms)
end
local function release(i)
  if others[i] == nil then return 'held' end
  local lock, queue, owner, wake = KEYS[i], KEYS[size + i], ARGV[2 * i - 1], ARGV[2 * i]
  local state, kind, ends = ownership(lock, owner)
  if state == 'held' then
    if ends then
      call('ZREM', lock, owner, '#' .. owner)
      expire_with_last(lock)
    else
      call('DEL', lock)
    end
  end
  local served = false
  if others[i] and state ~= 'conflict' then
    local ok, next = pcall(leave_and_serve, lock, queue, wake, state == 'held')
    served = ok and next
  end
  if state == 'held' and not served and publish ~= ''
    and not (ends and queue and call('TYPE', lock).ok ~= 'none') then
    redis.pcall(publish, wake, '')
  end
  return kind and {state, kind} or state
end
return answer_each('released', size, release)
