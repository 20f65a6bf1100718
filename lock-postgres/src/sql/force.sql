-- Ends all entries of a lock. $1: key.
-- Returns the former holder with a new token, or nothing for a free lock.
WITH asked AS MATERIALIZED (
  SELECT $1 AS key WHERE :begins_grant
), held AS MATERIALIZED (
  SELECT l.t, holder.* FROM asked, LATERAL (:locked_row) AS l, LATERAL (:last_entry) AS holder
)
UPDATE :table SET owner = NULL, ends = t, token = greatest(token + 1, :microseconds)
FROM held WHERE key = $1
RETURNING token, id, remaining, others
