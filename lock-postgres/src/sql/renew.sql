-- Renews entries. Arrays of $1: keys, $2: owners, $3: ttls in microseconds, $4: whether to shorten.
-- Returns an answer for each, in this order. Rows are locked in the order of their keys, so that
-- two batches do not wait for each other.
WITH asked AS MATERIALIZED (
  SELECT key, array_agg(id) AS ids, array_agg(ttl) AS ttls, array_agg(exactly) AS exactly,
    array_agg(number) AS numbers
  FROM (
    SELECT * FROM unnest((SELECT $1), (SELECT $2), (SELECT $3), (SELECT $4))
      WITH ORDINALITY AS asked(key, id, ttl, exactly, number)
    -- Of two requests for one entry, the longer one counts.
    ORDER BY key, ttl DESC
  ) AS asked
  WHERE (SELECT :begins_grant) GROUP BY key ORDER BY key
), next AS MATERIALIZED (
  SELECT asked.key, ids, numbers, l.owner, l.token, held.*
  FROM asked LEFT JOIN LATERAL (:locked_row) AS l ON true, LATERAL (
    SELECT array_agg(id) AS held, max(ends) AS ends,
      jsonb_agg(entry) FILTER (WHERE at_most > 1) AS holders
    FROM (
      SELECT id, at_most, since, greatest(
        CASE WHEN exactly[i] IS NOT TRUE THEN ends END, l.t + ttls[i] * interval '1 us'
      ) AS ends
      FROM (:entries) AS entry, LATERAL (SELECT array_position(ids, id) AS i) AS request
    ) AS entry
  ) AS held
), written AS (
  INSERT INTO :table (
    holders, -- if migrated
    key, owner, ends, token
  )
  SELECT
    holders, -- if migrated
    key, owner, ends, token
  FROM next WHERE held && ids
  ON CONFLICT (key) DO UPDATE SET
    holders = excluded.holders, -- if migrated
    ends = excluded.ends
)
SELECT CASE
  WHEN id = ANY (held) THEN 'held'
  WHEN held IS NOT NULL THEN 'taken'
  WHEN token IS NULL AND (SELECT true FROM :table WHERE key = next.key) THEN 'locked'
  ELSE 'absent'
END, :nonce
FROM next, unnest(ids, numbers) AS request(id, number) ORDER BY number
