-- Replaces the owner of a lock. $1: key, $2: new owner, $3: ttl in microseconds, $4: old owner.
-- Returns the token alone for a grant, the holder's row if it is another one, and nothing for a
-- free lock.
WITH bounded AS MATERIALIZED (
  SELECT set_config('lock_timeout', '50ms', true)
), held AS MATERIALIZED (
  SELECT token, owner, (extract(epoch FROM ends - clock_timestamp()) * 1000000)::bigint AS remaining
  FROM bounded, fencelock WHERE key = $1 AND owner IS NOT NULL AND ends > clock_timestamp()
  FOR UPDATE OF fencelock -- waits for transactions that check the lock
), made AS (
  UPDATE fencelock AS l SET
    owner = $2,
    ends = clock_timestamp() + $3 * interval '1 us',
    token = greatest(l.token + 1, (date_part('epoch', clock_timestamp()) * 1000000)::bigint)
  FROM held WHERE l.key = $1 AND held.owner = $4
  RETURNING l.token
)
SELECT token, NULL::bytea AS owner, NULL::bigint AS remaining FROM made
UNION ALL
SELECT token, owner, remaining FROM held WHERE NOT EXISTS (SELECT FROM made)
