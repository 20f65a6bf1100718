-- Version 1 of the wire format. Do not change it.
local lock, fence = KEYS[1], KEYS[2]
local owner, ttl, tokens, from, keep = ARGV[1], ARGV[2], tonumber(ARGV[3]), ARGV[4], ARGV[5]

local function must(what, command, ...)
  if not redis.acl_check_cmd or redis.acl_check_cmd(command, ...) then return end
  step = command
  error('NOPERM this user has no permissions to ' .. what, 0)
end

local function check_channel(channel, publish)
  for i = 8, #ARGV do
    local command = ARGV[i]
    if command ~= '' then must('run it', command) end
    if command:find('SUBSCRIBE$') or command == publish and publish ~= '' then
      must('access the channel "' .. channel .. '"', command, channel)
    end
  end
  if publish ~= '' and not redis.acl_check_cmd then call(publish, channel, '') end
end

local function check()
  local state = ownership(lock, owner)
  if state == 'held' then return end
  check_channel(ARGV[7], ARGV[8])
  must('run it', 'PEXPIRE', lock, ttl)
  must('run it', 'DEL', lock)
  if state ~= 'absent' then return end
  call('GETRANGE', lock, 0, 0)
  call('PTTL', lock)
  call('PEXPIRE', lock, ttl)
  call('DEL', lock)
end

local function acquire()
  if ARGV[6] == '1' then check() end
  if from == '' and taken == nil then
    taken = redis.pcall('SET', lock, owner, 'NX', 'PX', ttl)
    made = taken and taken.ok
  end
  if made then return reserve(fence, tokens, keep) end

  local state, kind = ownership(lock, owner)
  if state == 'held' then
    local last = last_token(fence)
    if not last or last < tokens then return {'unnumbered'} end
    return {'granted', last - tokens + 1, last}
  end
  if state == 'conflict' then return {'conflict', kind} end
  if state == 'absent' then
    if taken then return {'failed', 'SET', taken.err} end
    return {'absent'}
  end
  if from ~= '' and ownership(lock, from) == 'held' then
    local reply = reserve(fence, tokens, keep)
    if reply[1] == 'granted' then call('SET', lock, owner, 'PX', ttl) end
    return reply
  end
  return busy(lock, fence)
end

local reply = answer(acquire)
if made and reply[1] ~= 'granted' then
  local undone = redis.pcall('DEL', lock)
  if type(undone) == 'table' then return {'left', 'DEL', undone.err} end
end
return reply
