-- free.sql for a holder with a bell. A parked waiter gets no message, and other listeners get as
-- few as with a long queue. $1: key, $2: owner, $3: payload. Returns no row if nothing has changed.
UPDATE fencelock AS l SET owner = NULL, ends = clock_timestamp()
WHERE key = $1 AND (SELECT
  CASE WHEN true THEN set_config('synchronous_commit', 'off', true) IS NOT NULL END
) AND owner = $2
  AND owner <> '00000000000000000000000000000000:shared'::bytea
  AND ends > clock_timestamp() AND jsonb_path_exists(waiters, '$[*] ? (@.at_most > 1)') IS NOT TRUE
RETURNING
  CASE WHEN (
    SELECT CASE WHEN pg_try_advisory_xact_lock(hashtextextended(encode($1, 'hex'), place))
      THEN pg_notify(concat('fencelock_', channel), $3 || ' ' || place) END IS NULL AS is_parked
    FROM (
      SELECT * FROM jsonb_to_recordset(waiters)
        AS it(place bigint, ends timestamptz, channel bigint)
      WHERE it.ends > l.ends ORDER BY place LIMIT 1
    ) AS first
  ) IS NOT TRUE AND waiters -> 4 IS NULL
    OR token / 250000 <> (date_part('epoch', clock_timestamp()) * 1e6)::bigint / 250000 THEN concat(
    CASE WHEN waiters IS NOT NULL THEN pg_notify('fencelock', $3 || ' 0') END,
    pg_notify('fencelock', $3)
  ) END,
  -- Keeps the bell until the commit, so that the waiter wakes only once.
  pg_try_advisory_xact_lock(hashtextextended(encode($1, 'hex'), token)), pg_advisory_unlock_all()
