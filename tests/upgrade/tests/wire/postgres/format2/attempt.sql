-- Any attempt at one lock. $1: key, $2: owner, $3: ttl in microseconds, $4: limit of holders,
-- $5: place, $6: microseconds for which a refused waiter keeps it, $7: owner to replace, or empty,
-- $8: number of the waiter's channel.
-- Returns the holder, the outcome, the time, and the microseconds until the next attempt.
WITH asked AS MATERIALIZED (
  SELECT $1 AS key WHERE true
), l AS MATERIALIZED (
  SELECT l.key, owner, ends, token, holders, waiters, coalesce(l.t, clock_timestamp()) AS t
  FROM asked LEFT JOIN LATERAL (SELECT *, clock_timestamp() AS t FROM ( SELECT l.key, l.owner, l.ends, l.token, l.waiters AS waiters, CASE WHEN l.owner = '00000000000000000000000000000000:shared'::bytea THEN l.holders END AS holders FROM fencelock AS l WHERE l.key = asked.key FOR NO KEY UPDATE  ) AS l) AS l ON true
), held AS MATERIALIZED (
  SELECT entry.* FROM l, LATERAL (SELECT * FROM ( SELECT * FROM jsonb_to_recordset(l.holders) AS (id bytea, ends timestamptz, at_most bigint, since timestamptz) UNION ALL SELECT l.owner, l.ends, 1, NULL WHERE l.owner IS NOT NULL AND l.holders IS NULL ) AS entry WHERE least(entry.ends, l.ends) > l.t) AS entry
), waiting AS MATERIALIZED (
  SELECT waiter.* FROM l, LATERAL (SELECT * FROM jsonb_to_recordset(l.waiters) AS waiter(place bigint, ends timestamptz, at_most bigint, channel bigint) WHERE waiter.ends > l.t) AS waiter WHERE place <> $5
), ahead AS MATERIALIZED (
  SELECT ends, at_most FROM held UNION ALL SELECT ends, at_most FROM waiting WHERE place < $5
), facts AS MATERIALIZED (
  SELECT EXISTS (SELECT FROM held WHERE id = $2) AS is_repeated,
    NOT EXISTS (SELECT FROM held WHERE id <> $7) AS is_alone,
    coalesce(
      (SELECT at_most FROM held WHERE id = $7), $4,
      1
    ) AS at_most,
    CASE WHEN $7 <> '' THEN EXISTS (SELECT FROM held WHERE id = $7)
      ELSE (SELECT count(*) < least(min(at_most), $4) FROM ahead) END AS fits
), decision AS MATERIALIZED (
  SELECT facts.*, CASE
    WHEN is_repeated OR NOT fits THEN false
    WHEN NOT is_alone OR l.key IS NULL THEN true
    ELSE EXISTS (SELECT FROM fencelock WHERE key = $1 FOR UPDATE SKIP LOCKED)
  END AS wins FROM facts, l
), holding AS (
  SELECT * FROM held WHERE id <> $7
  UNION ALL
  SELECT $2, t + $3 * interval '1 us', at_most, t FROM decision, l
), written AS (
  INSERT INTO fencelock (
    holders, waiters,
    key, owner, ends, token
  )
  SELECT
    CASE WHEN NOT wins THEN holders
      WHEN at_most > 1 THEN (SELECT jsonb_agg(holding) FROM holding) END,
    (SELECT jsonb_agg(waiter) FROM (
      SELECT * FROM waiting
      UNION ALL SELECT $5, t + $6 * interval '1 us', $4, $8 WHERE NOT wins
    ) AS waiter),
    $1,
    CASE WHEN NOT wins THEN owner WHEN at_most = 1 THEN $2 ELSE '00000000000000000000000000000000:shared'::bytea END,
    CASE WHEN wins THEN (SELECT max(ends) FROM holding) ELSE ends END,
    CASE WHEN wins AND is_alone THEN greatest(token + 1, (date_part('epoch', clock_timestamp()) * 1e6)::bigint) ELSE token END
  FROM decision, l WHERE wins OR $6 > 0 AND NOT is_repeated
  ON CONFLICT (key) DO UPDATE SET
    holders = excluded.holders, waiters = excluded.waiters,
    owner = excluded.owner, ends = excluded.ends, token = excluded.token
  WHERE (SELECT key IS NOT NULL FROM l)
  RETURNING token
)
SELECT coalesce((SELECT token FROM written), token), holder.*,
  CASE
    WHEN is_repeated OR wins AND EXISTS (SELECT FROM written) THEN 'granted'
    WHEN wins THEN 'overtaken'
    WHEN fits THEN 'blocked'
    WHEN holder.id IS NULL AND $7 = '' AND t - l.ends >= interval '250 ms' THEN 'stalled'
    ELSE 'busy'
  END,
  (date_part('epoch', clock_timestamp()) * 1e6)::bigint,
  (date_part('epoch', CASE WHEN fits THEN t - l.ends ELSE (SELECT min(ends) FROM ahead) - t END)
    * 1e6)::bigint,
  CASE WHEN NOT wins THEN set_config('synchronous_commit', 'off', true) END
FROM decision, l LEFT JOIN LATERAL (SELECT id, (date_part('epoch', ends - l.t) * 1e6)::bigint AS remaining, count(*) OVER () - 1 AS others FROM (SELECT * FROM ( SELECT * FROM jsonb_to_recordset(l.holders) AS (id bytea, ends timestamptz, at_most bigint, since timestamptz) UNION ALL SELECT l.owner, l.ends, 1, NULL WHERE l.owner IS NOT NULL AND l.holders IS NULL ) AS entry WHERE least(entry.ends, l.ends) > l.t) AS entry ORDER BY ends DESC LIMIT 1) AS holder ON true
