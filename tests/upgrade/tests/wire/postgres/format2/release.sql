-- Removes holders and waiters, and wakes the waiters for which the lock then has room.
-- Arrays of $1: keys, $2: owners or empty, $3: places or 0, $4: payloads, or empty to wake none.
-- Returns an answer for each, in this order.
WITH asked AS MATERIALIZED (
  SELECT key, array_agg(id) AS ids, array_agg(place) AS places, array_agg(number) AS numbers,
    min(payload) AS payload
  FROM unnest((SELECT $1), (SELECT $2), (SELECT $3), (SELECT $4))
    WITH ORDINALITY AS asked(key, id, place, payload, number)
  WHERE true GROUP BY key ORDER BY key
), next AS MATERIALIZED (
  SELECT asked.*, l.token, held.ended, held.count, held.holders, queue.*,
    CASE WHEN held.count > 0 THEN l.owner END AS owner,
    coalesce(held.ends, least(l.ends, l.t)) AS ends,
    queue.length <= 4 OR held.count = 0 AND l.token / 250000 <> (date_part('epoch', clock_timestamp()) * 1e6)::bigint / 250000 AS tells_all,
    held.ended IS NOT NULL OR queue.waiters IS DISTINCT FROM l.waiters AS is_changed
  FROM asked LEFT JOIN LATERAL (SELECT *, clock_timestamp() AS t FROM ( SELECT l.key, l.owner, l.ends, l.token, l.waiters AS waiters, CASE WHEN l.owner = '00000000000000000000000000000000:shared'::bytea THEN l.holders END AS holders FROM fencelock AS l WHERE l.key = asked.key FOR NO KEY UPDATE  ) AS l) AS l ON true, LATERAL (
    SELECT array_agg(id) FILTER (WHERE NOT stays) AS ended, count(*) FILTER (WHERE stays),
      min(at_most) FILTER (WHERE stays) AS at_most, max(ends) FILTER (WHERE stays) AS ends,
      jsonb_agg(entry) FILTER (WHERE stays AND at_most > 1) AS holders
    FROM (SELECT * FROM ( SELECT * FROM jsonb_to_recordset(l.holders) AS (id bytea, ends timestamptz, at_most bigint, since timestamptz) UNION ALL SELECT l.owner, l.ends, 1, NULL WHERE l.owner IS NOT NULL AND l.holders IS NULL ) AS entry WHERE least(entry.ends, l.ends) > l.t) AS entry, LATERAL (SELECT id = '' OR id <> ALL (ids) AS stays) AS request
  ) AS held, LATERAL (
    SELECT jsonb_agg(waiter) AS waiters, count(*) AS length,
      max(place) FILTER (WHERE fits) AS last_woken,
      array_agg(channel) FILTER (WHERE fits) AS channels
    FROM (
      SELECT waiter, place, channel,
        held.count + row_number() OVER turns <= least(held.at_most, min(at_most) OVER turns) AS fits
      FROM (SELECT * FROM jsonb_to_recordset(l.waiters) AS waiter(place bigint, ends timestamptz, at_most bigint, channel bigint) WHERE waiter.ends > l.t) AS waiter WHERE place <> ALL (places) WINDOW turns AS (ORDER BY place)
    ) AS ranked
  ) AS queue
), written AS (
  INSERT INTO fencelock (
    holders, waiters,
    key, owner, ends, token
  )
  SELECT
    holders, waiters,
    key, owner, ends, token
  FROM next WHERE is_changed
  ON CONFLICT (key) DO UPDATE SET
    holders = excluded.holders, waiters = excluded.waiters,
    owner = excluded.owner, ends = excluded.ends
), woken AS MATERIALIZED (
  SELECT
    (SELECT count(pg_notify(concat('fencelock_', channel), payload || ' ' || last_woken))
      FROM unnest(channels) AS channel),
    CASE WHEN tells_all AND length > 0 THEN pg_notify('fencelock', payload || ' 0') END,
    CASE WHEN tells_all THEN pg_notify('fencelock', payload) END
  FROM next WHERE is_changed AND payload <> ''
)
SELECT
  CASE
    WHEN id = ANY (ended) THEN 'held'
    WHEN count > 0 THEN 'taken'
    WHEN token IS NULL AND (SELECT true FROM fencelock WHERE key = next.key) THEN 'locked'
    ELSE 'absent'
  END,
  (SELECT count(*) FROM woken),
  set_config('synchronous_commit', 'off', true)
FROM next, unnest(ids, numbers) AS request(id, number) ORDER BY number
