-- Takes the holder's bell, and wakes the first waiter early. $1: key, $2: owner, $3: payload.
SELECT pg_try_advisory_lock(hashtextextended(encode($1, 'hex'), token)),
  pg_notify(concat('fencelock_', channel), $3 || ' ' || place)
FROM fencelock AS l, LATERAL (
  SELECT * FROM jsonb_to_recordset(waiters) AS it(place bigint, ends timestamptz, channel bigint)
  WHERE it.ends > now() ORDER BY place LIMIT 1
) AS first
WHERE key = $1 AND owner = $2 AND (SELECT
  CASE WHEN true THEN set_config('synchronous_commit', 'off', true) IS NOT NULL END
)
  AND NOT jsonb_path_exists(waiters, '$[*] ? (@.at_most > 1)')
