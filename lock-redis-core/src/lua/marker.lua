-- Reads: report.
-- Sets: nothing.
--
-- Records a use of this server in the marker of the recovery pause. It only merges facts, and the
-- client decides: see topology/marker.rs.
--
-- KEYS: the marker. ARGV: how long it is kept (ms); optionally the server that the client has used
-- last: its identity, its replication ID, and the age of that use (ms).
--
-- Returns the report of info.lua. If the server has an identity, the report also has either the
-- error of a command, or three values: the age of this identity's first sight (ms), the age of
-- another identity's last use (ms) or -1, and that identity's replication ID.
local marker, lifetime = KEYS[1], ARGV[1]
local remembered, remembered_replid, remembered_age = ARGV[2], ARGV[3], tonumber(ARGV[4] or '')

local function field(name) return (report[2] or ''):match('\n' .. name .. ':(%w+)') end

local function is_error(reply) return type(reply) == 'table' and reply.err end

local run_id, microseconds = field('run_id'), tonumber(field('server_time_usec') or '')
if not run_id or not microseconds or field('role') ~= 'master' then return report end
local now = math.floor(microseconds / 1000)
-- A failover and back keeps the run ID, but changes the second replication ID.
local identity = run_id .. ':' .. (field('master_replid2') or '')

local stored = redis.pcall('GET', marker)
if is_error(stored) then return {'info', report[2], stored.err} end
local known, replid, first_seen, last_use, previous_replid, previous_use =
  (stored or ''):match('^1 (%S+) (%S+) (%d+) (%d+) (%S+) (%d+)')
if known ~= identity then
  first_seen, previous_replid, previous_use = now, replid or '-', last_use or 0
end
-- Another server's clock may be ahead, and this one's may have been set back.
first_seen = math.min(tonumber(first_seen), now)
previous_use = math.min(tonumber(previous_use), now)
if remembered and remembered ~= identity and now - remembered_age > previous_use then
  previous_replid, previous_use = remembered_replid, now - remembered_age
end

local value = string.format('1 %s %s %.0f %.0f %s %.0f', identity, field('master_replid') or '-',
  first_seen, now, previous_replid, previous_use)
local written = redis.pcall('SET', marker, value, 'PX', lifetime)
if is_error(written) then return {'info', report[2], written.err} end
local previous_age = previous_use > 0 and now - previous_use or -1
return {'info', report[2], now - first_seen, previous_age, previous_replid}
