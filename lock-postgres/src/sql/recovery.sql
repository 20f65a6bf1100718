-- Records a use in the marker of the server's timeline, and returns parts/server_history.sql: see
-- `recovery/mod.rs`. $1: the lifetime of a marker, $2: the key of the marker that the client saw
-- last, or empty, $3: how long ago that was. All times are in microseconds.
WITH server AS MATERIALIZED (
  :server_identity
  -- Other clients need the row too, so the commit waits for neither the disk nor a standby.
  WHERE :begins_release
), uses AS (
  -- If the row is locked, another client is recording a use.
  SELECT key, 0 AS age, false AS is_report FROM server
  WHERE EXISTS (SELECT FROM :table WHERE key = (SELECT key FROM server) FOR UPDATE SKIP LOCKED)
    OR NOT EXISTS (SELECT FROM :table WHERE key = (SELECT key FROM server))
  UNION ALL
  SELECT $2, $3, true FROM server WHERE $2 NOT IN ('', key)
), written AS (
  INSERT INTO :table AS l (key, owner, ends, token)
  SELECT uses.key, NULL, t + ($1 - age) * interval '1 us', now - age FROM uses, server
  -- All clients lock the present marker first, so they cannot deadlock.
  ORDER BY is_report
  ON CONFLICT (key) DO UPDATE SET
    ends = greatest(l.ends, excluded.ends),
    token = least(l.token, excluded.token) -- a clock that is set back must not extend a pause
  RETURNING key, ends, token
), markers AS (
  TABLE written
  UNION ALL
  :stored_markers
)
:server_history
