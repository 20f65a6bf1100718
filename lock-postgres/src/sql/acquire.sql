-- Grants exclusive locks that are free and have no waiters. Waits for no row.
-- Arrays of $1: keys, $2: owners, $3: ttls in microseconds.
-- Returns the holder of each key that has an exclusive one now, and a row without an owner if a
-- lock is passing to a waiter. Other keys need attempt.sql.
WITH asked AS MATERIALIZED (
  SELECT asked.*, l.* FROM unnest((SELECT $1), (SELECT $2), (SELECT $3)) AS asked(key, id, ttl)
  LEFT JOIN LATERAL (
    SELECT owner, ends, token, :waiters AS waiters, clock_timestamp() AS t
    FROM :table AS l WHERE key = asked.key
  ) AS l ON true
  WHERE (SELECT :begins_grant)
), granted AS (
  INSERT INTO :table AS l (key, owner, ends, token)
  SELECT DISTINCT ON (key) key, id, clock_timestamp() + ttl * interval '1 us', :microseconds
  FROM asked WHERE token IS NULL OR (
    -- A transaction that has checked the lock keeps this from locking the row.
    SELECT true FROM :table AS l WHERE l.key = asked.key AND :is_free FOR UPDATE SKIP LOCKED
  )
  ORDER BY key
  ON CONFLICT (key) DO UPDATE SET
    key = excluded.key, -- waits for such a transaction if the row is newer than this statement
    holders = NULL, -- if migrated
    owner = excluded.owner,
    ends = excluded.ends,
    token = greatest(l.token + 1, excluded.token)
  WHERE :is_free
  RETURNING token, owner, ends, key
)
SELECT token, owner, (date_part('epoch', ends - clock_timestamp()) * 1e6)::bigint, 0, key,
  :microseconds, :was_migrated, :nonce
FROM (
  SELECT * FROM granted
  UNION ALL
  SELECT token, owner, ends, key FROM asked WHERE owner <> :shared AND ends > t
  UNION ALL -- if migrated
  SELECT token, NULL, NULL, key FROM asked AS l -- if migrated
  WHERE owner IS NULL AND t - ends < :passing AND EXISTS (:queue OFFSET 0) -- if migrated
) AS held
