-- Reads: report.
-- Sets: nothing.
--
-- Records a use of this server in markers of the recovery pause. It only merges facts, and the
-- client decides: see topology/marker.rs.
--
-- KEYS: the markers. ARGV: how long they are kept (ms), or '' to write nothing; then for each the
-- server that the client has used last: its identity or '', its replication ID, and the age of that
-- use (ms).
--
-- Returns the report of info.lua. If the server has an identity, the report also has the server's
-- time (ms), and a result for each marker. That is either the error of a command, or three values:
-- the age of this identity's first sight (ms), the age of another identity's last use (ms) or -1,
-- and that identity's replication ID.
local lifetime = ARGV[1]

local function field(name) return (report[2] or ''):match('\n' .. name .. ':(%w+)') end

local function is_error(reply) return type(reply) == 'table' and reply.err end

local run_id, microseconds = field('run_id'), tonumber(field('server_time_usec') or '')
if not run_id or field('role') ~= 'master' then return report end
if not microseconds then
  -- INFO has no time on Redis 6.0 and on some services.
  local time = redis.pcall('TIME')
  if is_error(time) then return report end
  microseconds = time[1] * 1000000 + time[2]
end
local now = math.floor(microseconds / 1000)
-- A failover and back keeps the run ID, but changes the second replication ID.
local identity = run_id .. ':' .. (field('master_replid2') or '')
local own_replid = field('master_replid') or '-'

-- The server clears the second ID when it frees its backlog, by default an hour after its last
-- replica has left. That loses nothing.
local function is_this_server(other)
  return other == identity or identity:find(':0+$') and other:match('^%w+') == run_id
end

local function update(marker, remembered, remembered_replid, remembered_age)
  local stored = redis.pcall('GET', marker)
  if is_error(stored) then return stored.err end
  local known, replid, first_seen, last_use, previous_replid, previous_use =
    (stored or ''):match('^1 (%S+) (%S+) (%d+) (%d+) (%S+) (%d+)')
  if not is_this_server(known or '') then
    first_seen, previous_replid, previous_use = now, replid or '-', last_use or 0
  end
  -- Another server's clock may be ahead, and this one's may have been set back.
  first_seen = math.min(tonumber(first_seen), now)
  previous_use = math.min(tonumber(previous_use), now)
  local has_seen_other = remembered ~= '' and not is_this_server(remembered)
  if has_seen_other and now - remembered_age > previous_use then
    previous_replid, previous_use = remembered_replid, now - remembered_age
  end

  local value = string.format('1 %s %s %.0f %.0f %s %.0f', identity, own_replid, first_seen, now,
    previous_replid, previous_use)
  local written = lifetime ~= '' and redis.pcall('SET', marker, value, 'PX', lifetime)
  if is_error(written) then return written.err end
  return {now - first_seen, previous_use > 0 and now - previous_use or -1, previous_replid}
end

local reply = {'info', report[2], now}
for i, marker in ipairs(KEYS) do
  reply[3 + i] = update(marker, ARGV[3 * i - 1], ARGV[3 * i], tonumber(ARGV[3 * i + 1]))
end
return reply
