-- Reads: FIRST_COMMAND, call, checks_permissions, lock, owner, ownership, publish, queue, refusal,
--   ttl.
-- Sets: check_permissions, current_command, may_queue.
--
-- Checks the user's permissions in the first attempt of a client. Other attempts skip the
-- definitions, because a function costs the server something each time it is defined. A script of
-- its own would cost a round trip to load it.
local check_permissions, may_queue
if checks_permissions then
  -- A cluster works without these. Before Redis 7 it has none for wake-ups, so waiters try again by
  -- themselves. A server that does not know ASKING never tells a client to send it.
  local OPTIONAL = {SPUBLISH = true, SSUBSCRIBE = true, SUNSUBSCRIBE = true, ASKING = true}

  -- Fails if the user may not send a command, or if the server does not have it.
  local function must(what, command, ...)
    local refused = refusal(command, ...)
    current_command = command
    if refused == 'NOPERM' then error('NOPERM this user has no permissions to ' .. what, 0) end
    if refused and not OPTIONAL[command] then error(refused, 0) end
  end

  -- Not all commands that wake-ups need can run in a script.
  local function check_channel(wake)
    local on_channel = 'run it on the channel "' .. wake .. '"'
    for i = FIRST_COMMAND, #ARGV do
      local command = ARGV[i]
      if command:find('PUBLISH$') then
        must(on_channel, command, wake, '')
      elseif command:find('SUBSCRIBE$') then
        must(on_channel, command, wake)
      elseif command ~= '' then
        must('run it', command)
      end
    end
    -- A message that wakes no waiter: a waiter sends it with each attempt.
    if publish == 'PUBLISH' and not redis.acl_check_cmd then call(publish, wake, '0 ping') end
  end

  -- Runs the commands of renewals, releases and inspections on the free lock, where they do
  -- nothing. So a missing permission shows now, and not when the lock must be released.
  function check_permissions(wake)
    local state = ownership(lock, owner)
    -- An earlier copy of the request took the lock, so it passed this check.
    if state == 'held' then return end
    check_channel(wake)
    call('TYPE', lock)
    must('run it', 'PEXPIRE', lock, ttl)
    must('run it', 'DEL', lock)
    if state ~= 'absent' then return end
    -- First, because there may be a shared lock whose entries have all ended.
    call('DEL', lock)
    call('GETRANGE', lock, '0', '0')
    call('PTTL', lock)
    call('PEXPIRE', lock, ttl)
  end

  -- Whether the user has no right to a command, or the server does not have it. Servers before 7
  -- tell only if the command runs, and log the refusal. Other errors do not last, or are about this
  -- key.
  local function is_refused(...)
    if redis.acl_check_cmd then return refusal(...) end
    local reply = redis.pcall(...)
    return type(reply) == 'table' and reply.err and reply.err:find("script can't")
  end

  -- Whether the user may use the queue. Locks also work without it. None of these commands
  -- has an effect. Each waiter's channel has a longer name than the one for all.
  function may_queue(wake)
    return not (is_refused('ZADD', queue, 'XX', 0, '') or is_refused('ZCARD', queue)
      or is_refused('ZRANGEBYSCORE', queue, 0, 0) or is_refused('ZREM', queue, '')
      or is_refused('ZSCORE', queue, '') or is_refused(publish, wake .. ':', ''))
  end
end
