WITH l AS MATERIALIZED (
  SELECT l.key, l.owner, l.ends, l.token, l.waiters AS waiters,
CASE WHEN l.owner = '00000000000000000000000000000000:shared'::bytea THEN l.holders END AS holders
, clock_timestamp() AS t FROM "fencelock" AS l WHERE key = $1 AND true
)
SELECT l.token, holder.*,
  held.count + queue.ahead < least(held.at_most, queue.at_most, $3)
    OR held.count = 0 AND l.t - l.ends >= interval '1 s',
  queue.ahead, queue.length,
  (date_part('epoch', queue.own_end - l.t) * 1e6)::bigint,
  (date_part('epoch', clock_timestamp()) * 1e6)::bigint - queue.first / 1000,
  (date_part('epoch', clock_timestamp()) * 1e6)::bigint - coalesce(
    (date_part('epoch', CASE WHEN held.count = 0 THEN l.ends ELSE held.since END) * 1e6)::bigint,
    l.token)
FROM l LEFT JOIN LATERAL (
SELECT id,
  (date_part('epoch', least(ends, l.t + '1000 years') - l.t) * 1e6)::bigint AS remaining,
  count(*) OVER () - 1 AS others
FROM (
SELECT * FROM (
  SELECT * FROM jsonb_to_recordset(l.holders)
    AS (id bytea, ends timestamptz, at_most bigint, since timestamptz)
  UNION ALL
  SELECT l.owner, l.ends, 1, NULL WHERE l.owner IS NOT NULL AND l.holders IS NULL
) AS entry WHERE least(entry.ends, l.ends) > l.t
) AS entry ORDER BY ends DESC LIMIT 1
) AS holder ON true, LATERAL (
  SELECT count(*), min(at_most) AS at_most, max(since) AS since FROM (
SELECT * FROM (
  SELECT * FROM jsonb_to_recordset(l.holders)
    AS (id bytea, ends timestamptz, at_most bigint, since timestamptz)
  UNION ALL
  SELECT l.owner, l.ends, 1, NULL WHERE l.owner IS NOT NULL AND l.holders IS NULL
) AS entry WHERE least(entry.ends, l.ends) > l.t
) AS entry
) AS held, LATERAL (
  SELECT count(*) FILTER (WHERE place < $2) AS ahead, count(*) AS length, min(place) AS first,
    min(at_most) FILTER (WHERE place < $2) AS at_most,
    max(ends) FILTER (WHERE place = $2) AS own_end
  FROM (
SELECT * FROM jsonb_to_recordset(l.waiters)
  AS waiter(place bigint, ends timestamptz, at_most bigint, channel bigint)
WHERE waiter.ends > l.t
) AS waiter
) AS queue
