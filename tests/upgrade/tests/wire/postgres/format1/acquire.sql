-- Grants a free lock. $1: key, $2: owner, $3: ttl in microseconds.
-- Returns its token, or nothing if the lock is held.
INSERT INTO fencelock AS l (key, owner, ends, token)
SELECT $1, $2, clock_timestamp() + $3 * interval '1 us',
  (date_part('epoch', clock_timestamp()) * 1000000)::bigint
WHERE set_config('lock_timeout', '50ms', true) IS NOT NULL AND NOT EXISTS (
  -- Otherwise each attempt would write to the row.
  SELECT FROM fencelock WHERE key = $1 AND owner IS NOT NULL AND ends > clock_timestamp()
)
ON CONFLICT (key) DO UPDATE SET
  key = excluded.key, -- waits for transactions that check the lock
  owner = excluded.owner,
  ends = clock_timestamp() + $3 * interval '1 us', -- read again after waiting for the row
  token = greatest(l.token + 1, excluded.token)
WHERE CASE WHEN l.owner IS NULL OR l.ends <= clock_timestamp() THEN true
  -- Another client was faster. The row stays locked until the commit, which must not wait for the
  -- disk.
  ELSE set_config('synchronous_commit', 'off', true) IS NULL END
RETURNING token
