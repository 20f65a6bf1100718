-- Reads: MARK, call, clock, count_holders, expire_with_last, last_token, ownership,
--   reply_or_error.
-- Sets: nothing.
--
-- Gives a holder the entry back that this server has lost. The client has checked that the server
-- is in its recovery pause. Returns held, or else what a renewal would find.
--
-- KEYS: lock, fencing counter.
local lock, counter_key = KEYS[1], KEYS[2]
local owner = ARGV[1]
-- The last token of the holder's grant.
local token = ARGV[2]
-- How many owners may hold the lock together.
local limit = tonumber(ARGV[3])
-- The end of the request on the server's clock (ms). The client knows only these two bounds.
local earliest_end, latest_end = tonumber(ARGV[4]), ARGV[5]
-- How long the counter is kept after its lock (ms).
local counter_margin = ARGV[6]
local only_asks = ARGV[7] == 'ask'
-- The owner that an operator's revocation has put in its place.
local revoked_owner = ARGV[8]

local function reclaim()
  local state, kind = ownership(lock, owner)
  if state == 'held' or kind then return {state, kind} end
  if ownership(lock, revoked_owner) == 'held' then return {state} end
  -- After the end, a rival may have had the lock on a server that has lost its counter since.
  local ms, last = clock(), last_token(counter_key)
  if ms >= earliest_end or not last or last > tonumber(token) then return {state} end
  local holders, their_limit = count_holders(lock, ms)
  if holders >= math.min(limit, their_limit) then return {state} end
  if only_asks then return {'held'} end

  -- This server's clock may be behind the token, as in reserve.
  local counter_ttl = math.max(tonumber(latest_end), math.ceil(token / 1000)) - ms + counter_margin
  call('SET', counter_key, token, 'PX', string.format('%.0f', counter_ttl))
  if limit == 1 then
    call('SET', lock, owner, 'NX', 'PX', string.format('%.0f', latest_end - ms))
  else
    call('ZADD', lock, 0, MARK, limit, '#' .. owner, latest_end, owner)
    expire_with_last(lock)
  end
  return {'held'}
end

return reply_or_error(reclaim)
