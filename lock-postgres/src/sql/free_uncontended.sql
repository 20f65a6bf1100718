-- Releases an exclusive lock without waiters. It is the shortest form of release.sql, and sends the
-- same message. $1: key, $2: owner, $3: payload, or empty to wake none.
-- Returns no row if nothing has changed.
UPDATE :table AS l SET owner = NULL, ends = clock_timestamp()
WHERE key = $1 AND owner = $2 AND owner <> :shared AND ends > clock_timestamp()
  AND :waiters IS NULL AND :begins_release
RETURNING CASE WHEN $3 <> '' THEN pg_notify('fencelock', $3) END
