-- Reads: busy, call, data, each_holder, expire_with_last, reply_or_error, reserve, revoke.
-- Sets: nothing.
--
-- Takes a lock from the holders that match, for operators. KEYS: lock, fencing counter. ARGV: the
-- three of force.lua, 'unless data' or '', a colon and the label or '', the fencing token or '',
-- and 'revoke' if the entries are to stay until they expire.
--
-- Returns absent; busy if no holder matches; or `forced OTHERS TOKEN BUSY..` with the number of
-- the remaining holders, the reserved token or 0, and a reply busy for each former holder.
local lock, counter_key = KEYS[1], KEYS[2]
local wake, publish, counter_ttl = ARGV[1], ARGV[2], ARGV[3]
local spares_data = ARGV[4] == 'unless data'
local label, token = ARGV[5], ARGV[6]
local revokes = ARGV[7] == 'revoke'

-- An owner begins with this many random hex digits.
local ID_LENGTH = 32

local function has_label(owner)
  return owner:sub(ID_LENGTH + 1) == label and not owner:sub(1, ID_LENGTH):find('[^0-9a-f]')
end

local function force_if()
  local held = busy(lock, counter_key)
  -- After a restart, a holder could otherwise reclaim the lock that the operator has seen free.
  if held[1] == 'absent' and counter_ttl ~= '' then pcall(reserve, counter_key, 1, counter_ttl) end
  if held[1] ~= 'busy' then return held end
  local found = spares_data and data(lock, held)
  if found then return {'conflict', found} end
  -- 0 says that the token is not known.
  if token ~= '' and (held[4] == 0 or string.format('%.0f', held[4]) ~= token) then return held end

  local holders, is_shared = each_holder(lock, held, -1)
  local reply = {'forced', #holders, 0}
  for _, holder in ipairs(holders) do
    if label == '' or has_label(holder[2]) then
      reply[#reply + 1], reply[2] = holder, reply[2] - 1
    end
  end
  if #reply == 3 then return held end

  if revokes then
    for i = 4, #reply do revoke(lock, reply[i][2], is_shared) end
    return reply
  elseif reply[2] == 0 then
    local reserved = reserve(counter_key, 1, counter_ttl)
    if reserved[1] ~= 'granted' then return reserved end
    reply[3] = reserved[2]
    call('DEL', lock)
  else
    -- First, so that a missing right shows before anything is changed.
    expire_with_last(lock)
    for i = 4, #reply do call('ZREM', lock, reply[i][2], '#' .. reply[i][2]) end
    expire_with_last(lock)
  end
  if publish ~= '' then redis.pcall(publish, wake, '') end
  return reply
end

return reply_or_error(force_if)
