-- Deletes some of the locks that have been free for a day. Returns a row for each.
DELETE FROM :table WHERE key IN (
  SELECT key FROM :table WHERE ends < clock_timestamp() - interval '1 day'
  LIMIT 1000 FOR UPDATE SKIP LOCKED
) RETURNING 1
