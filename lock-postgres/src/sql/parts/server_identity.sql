-- The key of this server's marker, its timeline, and its time.
-- An upgrade begins at timeline 1 again, with the old rows but with a new system identifier.
SELECT format('{timeline %s of %s}:fencelock:recovery', timeline, system_identifier)::bytea AS key,
  timeline, clock_timestamp() AS t, :microseconds AS now
FROM pg_control_system(), (SELECT :timeline AS timeline) AS wal
