-- Records a use in the marker of the server's timeline, and returns the facts for the recovery
-- pause: see `recovery/mod.rs`. $1: the key of the marker that the client saw last, or empty,
-- $2: how long ago that was, $3: the lifetime of a marker. All times are in microseconds.
-- Returns the key of the marker; the time since the first sight of this timeline; the time since
-- the last use of another one, or null; and the minimum age of the promotion, or null without one.
WITH server AS MATERIALIZED (
  -- An upgrade begins at timeline 1 again, with the old rows but with a new system identifier.
  SELECT format('{timeline %s of %s}:fencelock:recovery', timeline, system_identifier)::bytea
      AS key,
    timeline, clock_timestamp() AS t, :microseconds AS now
  FROM pg_control_system(), (
    -- Unlike the last checkpoint, this name has the new timeline immediately after a promotion.
    SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint AS timeline
  ) AS wal
  -- Other clients need the row too, so the commit waits for neither the disk nor a standby.
  WHERE :begins_release
), uses AS (
  -- If the row is locked, another client is recording a use.
  SELECT key, 0 AS age, false AS is_report FROM server
  WHERE EXISTS (SELECT FROM :table WHERE key = (SELECT key FROM server) FOR UPDATE SKIP LOCKED)
    OR NOT EXISTS (SELECT FROM :table WHERE key = (SELECT key FROM server))
  UNION ALL
  SELECT $1, $2, true FROM server WHERE $1 NOT IN ('', key)
), written AS (
  INSERT INTO :table AS l (key, owner, ends, token)
  SELECT uses.key, NULL, t + ($3 - age) * interval '1 us', now - age FROM uses, server
  -- All clients lock the present marker first, so they cannot deadlock.
  ORDER BY is_report
  ON CONFLICT (key) DO UPDATE SET
    ends = greatest(l.ends, excluded.ends),
    token = least(l.token, excluded.token) -- a clock that is set back must not extend a pause
  RETURNING key, ends, token
), markers AS (
  TABLE written
  UNION ALL
  SELECT key, ends, token FROM :table
  WHERE key > '{timeline ' AND key < '{timeline!' AND key LIKE '%}:fencelock:recovery'
)
SELECT key,
  now - (SELECT min(token) FROM markers WHERE key = server.key),
  $3 - (
    SELECT (date_part('epoch', max(ends) - t) * 1e6)::bigint FROM markers WHERE key <> server.key
  ),
  CASE WHEN timeline = 1 THEN NULL
    -- A checkpoint on this timeline began after the promotion. Its time is rounded down.
    WHEN timeline_id = timeline THEN (date_part('epoch', t - checkpoint_time) * 1e6 - 1e6)::bigint
    ELSE 0
  END,
  :nonce
FROM server, pg_control_checkpoint()
