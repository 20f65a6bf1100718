-- How many synchronous standbys are connected, and how many a commit of this session waits for.
-- Returns nothing if there are enough.
--
-- An ordinary user sees only the names of the standbys, so this compares those with the setting.
WITH setting AS (
  SELECT lower(current_setting('synchronous_standby_names')) AS list
  WHERE current_setting('synchronous_commit') NOT IN ('off', 'local')
), names AS (
  SELECT btrim(word[1], '"') AS name
  FROM setting, regexp_matches(list, '"[^"]*"|[^[:space:],()]+', 'g') AS word
), counts AS (
  SELECT coalesce(substring(list FROM '^[a-z ]*([0-9]+) *[(]')::bigint, 1) AS needed, (
    SELECT count(*) FROM pg_stat_replication
    WHERE coalesce(sync_state, 'sync') IN ('sync', 'quorum')
      AND EXISTS (SELECT FROM names WHERE name IN ('*', lower(application_name)))
  ) AS connected
  FROM setting WHERE list <> ''
)
SELECT connected, needed FROM counts WHERE connected < needed
