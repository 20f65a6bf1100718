-- Reads: LONGEST_OWNER, call.
-- Sets: revoke.
--
-- Gives the entry of `owner` another owner, and keeps its expiry.
local function revoke(lock, owner, is_shared)
  -- As in `Owner::revoked` of lock-core. An owner has 32 digits, and perhaps a colon and a label.
  local REVOKED = '(revoked)'
  local label = owner:sub(34)
  if label:sub(1, #REVOKED) == REVOKED then return end
  local revoked = owner:sub(1, 32) .. ':' .. REVOKED
  if label ~= '' and #revoked + 1 + #label <= LONGEST_OWNER then
    revoked = revoked .. ' ' .. label
  end
  if is_shared then
    local expiry, limit = call('ZSCORE', lock, owner), call('ZSCORE', lock, '#' .. owner)
    -- In this order, a missing permission leaves the holder its entry.
    call('ZADD', lock, expiry, revoked, limit, '#' .. revoked)
    call('ZREM', lock, owner, '#' .. owner)
  else
    -- PTTL rounds down.
    call('SET', lock, revoked, 'PX', string.format('%.0f', call('PTTL', lock) + 1))
  end
end
