-- Version 1 of the wire format. Do not change it.
local LONGEST_OWNER = 161

local step

local function call(command, ...)
  step = command
  return redis.call(command, ...)
end

local function answer(body, ...)
  local ok, reply = pcall(body, ...)
  if ok then return reply end
  return {'failed', step, type(reply) == 'table' and reply.err or tostring(reply)}
end

local function ownership(key, owner)
  step = 'GETRANGE'
  local value = redis.pcall('GETRANGE', key, 0, #owner)
  if value == owner and #owner > 0 then return 'held' end
  local kind = call('TYPE', key).ok
  if kind == 'none' then return 'absent' end
  if kind ~= 'string' then return 'conflict', kind end
  if type(value) == 'table' then
    step = 'GETRANGE'
    error(value.err, 0)
  end
  return 'taken'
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
  step = 'TIME'
  local now = redis.call('TIME')
  local first = math.max(last + 1, now[1] * 1000000 + now[2])
  last = first + tokens - 1
  step = 'SET'
  redis.call('SET', fence, string.format('%.0f', last), 'PX', keep)
  return {'granted', first, last}
end

local function busy(key, fence)
  local head = call('GETRANGE', key, 0, LONGEST_OWNER)
  if #head > LONGEST_OWNER then head = '' end
  local left = call('PTTL', key)
  local ok, last = pcall(last_token, fence)
  return {'busy', head, left, ok and last or 0}
end
