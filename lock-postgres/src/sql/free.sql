-- Releases an exclusive lock for which only exclusive waiters wait. It is the short form of
-- release.sql for a migrated table, and sends the same messages. $1: key, $2: owner, $3: payload.
-- Returns no row if nothing has changed.
UPDATE :table AS l SET owner = NULL, ends = clock_timestamp()
WHERE key = $1 AND (SELECT :begins_release) AND owner = $2 AND owner <> :shared
  AND ends > clock_timestamp() AND jsonb_path_exists(waiters, '$[*] ? (@.at_most > 1)') IS NOT TRUE
RETURNING
  concat(
    (SELECT pg_notify(concat('fencelock_', channel), $3 || ' ' || place) FROM (
      SELECT * FROM jsonb_to_recordset(waiters)
        AS it(place bigint, ends timestamptz, channel bigint)
      WHERE it.ends > l.ends ORDER BY place LIMIT 1
    ) AS first),
    CASE WHEN waiters -> 4 IS NULL OR token / 250000 <> :microseconds / 250000 THEN concat(
      CASE WHEN waiters IS NOT NULL THEN pg_notify('fencelock', $3 || ' 0') END,
      pg_notify('fencelock', $3)
    ) END
  )
