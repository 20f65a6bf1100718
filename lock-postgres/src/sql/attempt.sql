-- Any attempts at one lock. $1: key, $4: limit of holders, $7: owner to replace, or empty,
-- $8: number of the waiters' channel. Arrays of $2: different owners, $3: ttls in microseconds,
-- $5: places, $6: microseconds for which a refused waiter keeps its place.
-- Returns for each the holder, the outcome, the time, the microseconds until the next attempt, and
-- the number of waiters ahead of it.
WITH asked AS MATERIALIZED (
  SELECT $1 AS key WHERE :begins_grant
), l AS MATERIALIZED (
  SELECT l.key, owner, ends, token, holders, waiters, coalesce(l.t, clock_timestamp()) AS t
  FROM asked LEFT JOIN LATERAL (:locked_row) AS l ON true
), held AS MATERIALIZED (
  SELECT entry.* FROM l, LATERAL (:entries) AS entry
), waiting AS MATERIALIZED (
  SELECT waiter.* FROM l, LATERAL (:queue) AS waiter WHERE place <> ALL ($5)
), tries AS MATERIALIZED (
  -- An attempt fits if the lock has room for it, and for all waiters and attempts before it.
  SELECT * FROM (
    SELECT id, ttl, place, silence, number, is_repeated, min(ends) OVER turns AS next_end,
      count(*) FILTER (WHERE number = 0 AND place > 0) OVER turns AS ahead,
      NOT is_repeated AND CASE WHEN $7 <> '' THEN $7 IN (SELECT id FROM held)
        ELSE count(*) FILTER (WHERE NOT is_repeated) OVER turns <= min(at_most) OVER turns
      END AS fits
    FROM (
      SELECT *, id IN (SELECT id FROM held) AS is_repeated, NULL::timestamptz AS ends, $4 AS at_most
      FROM unnest((SELECT $2), (SELECT $3), (SELECT $5), (SELECT $6))
        WITH ORDINALITY AS one(id, ttl, place, silence, number)
      UNION ALL SELECT NULL, 0, -1, 0, 0, false, ends, at_most FROM held
      UNION ALL SELECT NULL, 0, place, 0, 0, false, ends, at_most FROM waiting
    ) AS line WINDOW turns AS (ORDER BY place, number)
  ) AS line WHERE number > 0
), decision AS MATERIALIZED (
  SELECT is_alone,
    coalesce(
      (SELECT at_most FROM held WHERE id = $7), $4, -- if migrated
      1
    ) AS at_most,
    CASE
      WHEN NOT EXISTS (SELECT FROM tries WHERE fits) THEN false
      WHEN NOT is_alone OR l.key IS NULL THEN true
      -- A new token needs the row lock that conflicts with the check in a transaction.
      ELSE EXISTS (SELECT FROM :table WHERE key = $1 FOR UPDATE SKIP LOCKED)
    END AS wins
  FROM l, (SELECT NOT EXISTS (SELECT FROM held WHERE id <> $7) AS is_alone) AS facts
), holding AS (
  SELECT held.* FROM held, decision WHERE id <> $7 OR NOT wins
  UNION ALL
  SELECT id, t + ttl * interval '1 us', at_most, t FROM tries, decision, l WHERE fits AND wins
), refused AS (
  SELECT place, t + silence * interval '1 us' AS ends, $4 AS at_most, $8 AS channel
  FROM tries, decision, l WHERE silence > 0 AND NOT (is_repeated OR fits AND wins)
), written AS (
  INSERT INTO :table (
    holders, waiters, -- if migrated
    key, owner, ends, token
  )
  SELECT
    CASE WHEN NOT wins THEN holders -- if migrated
      WHEN at_most > 1 THEN (SELECT jsonb_agg(holding) FROM holding) END, -- if migrated
    (SELECT jsonb_agg(it) FROM (TABLE waiting UNION ALL TABLE refused) AS it), -- if migrated
    $1,
    CASE WHEN NOT wins THEN owner
      WHEN at_most = 1 THEN (SELECT id FROM tries WHERE fits) ELSE :shared END,
    CASE WHEN wins THEN (SELECT max(ends) FROM holding) ELSE ends END,
    CASE WHEN wins AND is_alone THEN greatest(token + 1, :microseconds) ELSE token END
  FROM decision, l WHERE wins OR EXISTS (TABLE refused)
  ON CONFLICT (key) DO UPDATE SET
    holders = excluded.holders, waiters = excluded.waiters, -- if migrated
    owner = excluded.owner, ends = excluded.ends, token = excluded.token
  -- Otherwise another client has created the row meanwhile.
  WHERE (SELECT key IS NOT NULL FROM l)
  RETURNING token
), holder AS MATERIALIZED (
  SELECT id, ends, count(*) OVER () - 1 AS others FROM holding ORDER BY ends DESC LIMIT 1
)
SELECT coalesce((SELECT token FROM written), token), holder.id,
  (date_part('epoch', least(holder.ends, t + '1000 years') - t) * 1e6)::bigint, others,
  CASE
    WHEN wins AND NOT EXISTS (SELECT FROM written) THEN 'overtaken'
    WHEN is_repeated OR fits AND wins THEN 'granted'
    WHEN fits THEN 'blocked'
    WHEN holder.id IS NULL AND $7 = '' AND t - l.ends >= :passing THEN 'stalled'
    ELSE 'busy'
  END,
  :microseconds,
  -- The pause grows with the time for which the lock has been blocked.
  (date_part('epoch', CASE WHEN fits THEN t - l.ends ELSE least(next_end, t + '1 s') - t END)
    * 1e6)::bigint,
  ahead,
  -- The row stays locked until the commit, and only a grant must wait for the disk.
  CASE WHEN NOT wins THEN set_config('synchronous_commit', 'off', true) END, :nonce
FROM tries, decision, l LEFT JOIN holder ON true ORDER BY number
