-- Takes a lock from its holder. $1: key, $2: payload of the message for its waiters.
-- Returns the former holder with a new token, or nothing for a free lock. Commits as in release.sql.
WITH quick AS MATERIALIZED (
  SELECT set_config('lock_timeout', '50ms', true), set_config('synchronous_commit', 'off', true)
), held AS MATERIALIZED (
  SELECT owner, (extract(epoch FROM ends - clock_timestamp()) * 1000000)::bigint AS remaining
  FROM quick, fencelock WHERE key = $1 AND owner IS NOT NULL AND ends > clock_timestamp()
  FOR NO KEY UPDATE OF fencelock
), done AS (
  UPDATE fencelock AS l SET
    owner = NULL,
    ends = clock_timestamp(),
    token = greatest(l.token + 1, (date_part('epoch', clock_timestamp()) * 1000000)::bigint)
  FROM held WHERE l.key = $1
  RETURNING l.token, pg_notify('fencelock', $2)
)
SELECT done.token, held.owner, held.remaining FROM done, held
