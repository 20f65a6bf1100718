-- The facts for the recovery pause, from `server` and `markers`. $1: the lifetime of a marker.
-- Returns the key of the marker; the time since the first sight of this timeline; the time since
-- the last use of another one, or null; the minimum age of the promotion, or null without one; and
-- the timeline. All times are in microseconds.
SELECT key,
  now - (SELECT min(token) FROM markers WHERE key = server.key),
  $1 - (
    SELECT (date_part('epoch', max(ends) - t) * 1e6)::bigint FROM markers WHERE key <> server.key
  ),
  CASE WHEN timeline = 1 THEN NULL
    -- A checkpoint on this timeline began after the promotion. Its time is rounded down.
    WHEN timeline_id = timeline THEN (date_part('epoch', t - checkpoint_time) * 1e6 - 1e6)::bigint
    ELSE 0
  END,
  timeline, :nonce
FROM server, pg_control_checkpoint()
