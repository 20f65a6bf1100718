-- Reads locks. $1: an array of keys. Returns a row for each, in this order: its holder, whether the
-- table must be examined again, and whether a transaction may block the lock. This library's own
-- statements also lock the table for writing.
SELECT l.token, holder.*,
  :was_migrated OR holder.id IS NULL AND row_security_active(to_regclass(:table_name)),
  CASE WHEN l.key IS NOT NULL AND holder.id IS NULL THEN EXISTS (
    SELECT FROM pg_locks WHERE relation = to_regclass(:table_name) GROUP BY virtualtransaction
    HAVING bool_or(mode = 'RowShareLock') AND NOT bool_or(mode = 'RowExclusiveLock')
  ) END, :nonce
FROM unnest((SELECT $1 WHERE :is_ready)) WITH ORDINALITY AS asked(key, number)
LEFT JOIN LATERAL (
  SELECT :columns, clock_timestamp() AS t FROM :table AS l WHERE key = asked.key
) AS l ON true
LEFT JOIN LATERAL (:last_entry) AS holder ON true
ORDER BY asked.number
