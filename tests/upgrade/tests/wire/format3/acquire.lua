local function take_free(lock, fence, queue, owner, ttl, keep, now)
  local try = redis.pcall
  local waiting = queue and try('ZCARD', queue) or 0
  if waiting ~= 0 and waiting ~= 1 then return end
  local taken = try('SET', lock, owner, 'NX', 'PX', ttl)
  if not taken or not taken.ok then return taken end
  if not now then
    local time = try('TIME')
    if not time[2] then return taken end
    now = time[1] .. time[2]
    if #now < 16 then now = time[1] .. string.sub('000000', #now - 9) .. time[2] end
  end
  local last = try('SET', fence, now, 'PX', keep, 'GET')
  if not last or #last == 16 and last < now then return taken, now end
  if type(last) == 'string' then
    local ahead = #last == 16 and (tonumber(last) or now) - now or 0
    try('SET', fence, last, 'PX', string.format('%.0f', keep + ahead / 1000))
  end
  return taken
end
local taken, made
local is_usual = not ARGV[5] or ARGV[5] == '1' and ARGV[6] == '' and ARGV[7] == '1'
if is_usual and ARGV[3] ~= '' and not ARGV[11] then
  local queue, me = KEYS[3], ARGV[8] or ''
  local first = queue and me ~= ''
    and redis.pcall('ZRANGEBYSCORE', queue, '1e15', '+inf', 'LIMIT', '0', '1')[1]
  if not first or first == me then
    local token
    taken, token = take_free(KEYS[1], KEYS[2], me == '' and queue, ARGV[1], ARGV[2], ARGV[3])
    made = taken and taken.ok
    if made and first then redis.pcall('ZREM', queue, me, '!' .. me) end
    if token then return 'granted ' .. token end
    if me ~= '' and not made then taken = nil end
  end
end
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
local lock, fence, queue = KEYS[1], KEYS[2], KEYS[3]
local owner, ttl, keep, publish = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local tokens, from, limit = tonumber(ARGV[5] or 1), ARGV[6] or '', tonumber(ARGV[7] or 1)
local me, arrival = ARGV[8] or '', ARGV[9] or ''
local max_silence, park_for, nonce = (ARGV[10] or '0'):match('^(%d+) ?(%d*) ?(%d*)')
max_silence = tonumber(max_silence)
local wake = fence:sub(1, -6) .. 'wake'
if limit ~= 1 then tokens = 1 end
local check, may_queue
if ARGV[11] then
  local OPTIONAL = {SPUBLISH = true, SSUBSCRIBE = true, SUNSUBSCRIBE = true, ASKING = true}
  local function must(what, command, ...)
    local refused = refusal(command, ...)
    step = command
    if refused == 'NOPERM' then error('NOPERM this user has no permissions to ' .. what, 0) end
    if refused and not OPTIONAL[command] then error(refused, 0) end
  end
  local function check_channel()
    local on_channel = 'run it on the channel "' .. wake .. '"'
    for i = 11, #ARGV do
      local command = ARGV[i]
      if command:find('PUBLISH$') then
        must(on_channel, command, wake, '')
      elseif command:find('SUBSCRIBE$') then
        must(on_channel, command, wake)
      elseif command ~= '' then
        must('run it', command)
      end
    end
    if publish == 'PUBLISH' and not redis.acl_check_cmd then call(publish, wake, '0 ping') end
  end
  function check()
    local state = ownership(lock, owner)
    if state == 'held' then return end
    check_channel()
    call('TYPE', lock)
    must('run it', 'PEXPIRE', lock, ttl)
    must('run it', 'DEL', lock)
    if state ~= 'absent' then return end
    call('DEL', lock)
    call('GETRANGE', lock, '0', '0')
    call('PTTL', lock)
    call('PEXPIRE', lock, ttl)
  end
  local function is_refused(...)
    if redis.acl_check_cmd then return refusal(...) end
    local reply = redis.pcall(...)
    return type(reply) == 'table' and reply.err and reply.err:find("script can't")
  end
  function may_queue()
    return not (is_refused('ZADD', queue, 'XX', 0, '') or is_refused('ZCARD', queue)
      or is_refused('ZRANGEBYSCORE', queue, 0, 0) or is_refused('ZREM', queue, '')
      or is_refused('ZSCORE', queue, '') or is_refused(publish, wake .. ':', ''))
  end
end
local function leave_queue()
  if me ~= '' then redis.pcall('ZREM', queue, me, '!' .. me) end
end
local function add_entry(ends, its_limit)
  local text = string.format('%.0f', ends)
  call('ZADD', lock, 0, MARK, its_limit, '#' .. owner, text, owner)
end
local function token_of_period()
  if count == 0 then return reserve(fence, tokens, keep) end
  local last, problem = last_token(fence)
  if not last then return {'counter', problem} end
  if last == 0 then return reserve(fence, tokens, keep) end
  local left = call('PTTL', fence)
  if left >= 0 and left < tonumber(keep) then call('PEXPIRE', fence, keep) end
  return {'granted', last, last}
end
local function is_woken()
  if limit == 1 or me == '' then return false end
  local ends = redis.pcall('ZSCORE', queue, '!' .. me)
  return (tonumber(ends) or 0) % 1 ~= 0
end
local function take(ms)
  if limit ~= 1 and ownership(lock, owner) == 'held' then return end
  look(lock, ms)
  if count >= math.min(limit, least) then return end
  local must_look = queue and not is_woken()
  if must_look then
    local before = arrival ~= '' and arrival or nil
    local ok, holders, lowest = pcall(admit, queue, publish, wake, ms, '0', me, before)
    if ok and holders >= math.min(limit, lowest) then return end
  end
  if limit == 1 then
    taken = redis.pcall('SET', lock, owner, 'NX', 'PX', ttl)
    made = taken and taken.ok
    if made then leave_queue() end
    return made and reserve(fence, tokens, keep)
  end
  local reply = token_of_period()
  if reply[1] ~= 'granted' then return reply end
  made = true
  add_entry(ms + 1 + ttl, limit)
  expire_with_last(lock)
  leave_queue()
  if must_look and arrival ~= '' then
    count, least = count + 1, math.min(limit, least)
    pcall(admit, queue, publish, wake, ms, '0')
  end
  return reply
end
local function take_over()
  local state, _, ends = ownership(lock, from)
  if state ~= 'held' then return end
  if not ends then
    local reply = reserve(fence, tokens, keep)
    if reply[1] == 'granted' then call('SET', lock, owner, 'PX', ttl) end
    return reply
  end
  local ms, its_limit = clock(), call('ZSCORE', lock, '#' .. from)
  look(lock, ms)
  count = count - 1
  local reply = token_of_period()
  if reply[1] == 'granted' then
    add_entry(ms + 1 + ttl, its_limit)
    call('ZREM', lock, from, '#' .. from)
    expire_with_last(lock)
  end
  return reply
end
local function recheck(state, head, ms)
  if state == 'absent' or head or call('TYPE', lock).ok ~= 'zset' then return RECHECK end
  local next = call('ZRANGEBYSCORE', lock, ms + 1, '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2]
  return math.min(next - ms, RECHECK)
end
local function park(ms)
  local slot = redis.pcall('ZRANGEBYSCORE', queue, '-1', '-1')[1]
  if not slot or slot:match('^%?(%S+)') ~= me then return end
  call('ZREM', queue, slot)
  if slot ~= '?' .. me or nonce == '' or keep == '' then return end
  local terms = string.format(' %.0f %s %s %d %s ', ms + park_for, ttl, keep, tokens, nonce)
  return redis.pcall('ZADD', queue, '-1', slot .. terms .. owner) == 1
end
local function wait(state, head)
  local reply = state == 'absent' and {'busy', '', -1, 0, 0} or busy(lock, fence, head)
  if not queue or reply[1] ~= 'busy' then return reply end
  local ms, us = clock()
  if arrival == '' then arrival = string.format('%.0f', us) end
  if me ~= '' then
    for _, dead in ipairs(redis.pcall('ZRANGEBYSCORE', queue, '0', ms, 'LIMIT', '0', '10')) do
      redis.pcall('ZREM', queue, dead, dead:sub(2))
    end
    local entered = redis.pcall('ZADD', queue, arrival, me, ms + max_silence, '!' .. me)
    if type(entered) ~= 'number' then arrival = '' end
    pcall(keep_queue, queue, max_silence)
    if limit == 1 and park(ms) then return {'parked'} end
  end
  reply[6], reply[7] = math.floor(recheck(state, head, ms)), arrival
  return reply
end
local function acquire()
  if ARGV[11] then check() end
  if from == '' and taken == nil then
    local reply = take((queue or limit ~= 1) and clock() or 0)
    if reply then return reply end
  elseif made then
    return reserve(fence, tokens, keep)
  end
  local state, kind, _, head = ownership(lock, owner)
  if state == 'held' then
    local write = redis.pcall('SET', lock, owner, 'NX', 'PX', ttl)
    if type(write) == 'table' and write.err and write.err:find('READONLY') then
      return {'left', 'SET', write.err}
    end
    local last = last_token(fence)
    if not last or last < tokens then return {'unnumbered'} end
    return {'granted', last - tokens + 1, last}
  end
  if state == 'conflict' then return {'conflict', kind} end
  if state == 'absent' then
    if taken then return {'failed', 'SET', taken.err} end
    if from ~= '' then return {'absent'} end
  end
  return from ~= '' and take_over() or wait(state, head)
end
local unordered = ARGV[11] and queue and not may_queue()
if unordered then queue = nil end
local reply = answer(acquire)
if made and reply[1] ~= 'granted' then
  local undone = count and count > 0 and redis.pcall('ZREM', lock, owner, '#' .. owner)
    or redis.pcall('DEL', lock)
  if type(undone) == 'table' then reply = {'left', 'DEL', undone.err} end
end
if unordered then return {'unordered', reply} end
return reply
