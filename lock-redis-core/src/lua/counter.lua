-- Reads: MAX_TOKEN, TOKEN_DIGITS, call, clock.
-- Sets: current_command, last_token, reserve.
--
-- Reads and advances the fencing counter of a lock.

-- The last fencing token, 0 if none is known, nil and the reason if the counter cannot count.
local function last_token(counter_key)
  current_command = 'GET'
  local text = redis.pcall('GET', counter_key)
  if not text then return 0 end
  if type(text) == 'table' then
    if text.err:find('^WRONGTYPE') then return nil, 'a ' .. call('TYPE', counter_key).ok end
    error(text.err, 0)
  end
  local last = #text <= TOKEN_DIGITS and text:find('^%d+$') and tonumber(text)
  if not last then return nil, 'text that is no number' end
  if last > MAX_TOKEN then return nil, 'a number beyond 2^53' end
  return last
end

-- Reserves a block of tokens, and keeps the counter for so many milliseconds. The tokens are above
-- all earlier ones, and not below the server's clock, so that they also grow after the counter has
-- ended. A counter that is ahead of the clock stays until the clock has passed it. If `counter_ttl`
-- is '', there is no clock, and the counter stays for ever. %.0f writes all digits, which tostring
-- does not.
local function reserve(counter_key, tokens, counter_ttl)
  local last, problem = last_token(counter_key)
  if not last then return {'counter', problem} end
  local LARGEST_BLOCK = 64
  if last > MAX_TOKEN - LARGEST_BLOCK then return {'counter', 'a number beyond 2^53 - 64'} end
  if counter_ttl == '' then
    local newest = last + tokens
    call('SET', counter_key, string.format('%.0f', newest))
    return {'granted', last + 1, newest}
  end
  local _, now = clock()
  local first = math.max(last + 1, now)
  local newest = first + tokens - 1
  counter_ttl = counter_ttl + math.ceil((newest - now) / 1000)
  call('SET', counter_key, string.format('%.0f', newest), 'PX', string.format('%.0f', counter_ttl))
  return {'granted', first, newest}
end
