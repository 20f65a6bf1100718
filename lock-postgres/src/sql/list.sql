-- The locks that are held, by the beginning of their keys. $1: that beginning, $2: how many at
-- most.
SELECT l.token, holder.*, l.key
FROM (
  SELECT :columns, clock_timestamp() AS t FROM :table AS l
  WHERE substring(key FROM 1 FOR octet_length($1)) = $1
    AND owner IS NOT NULL AND ends > clock_timestamp()
  ORDER BY key LIMIT $2
) AS l, LATERAL (:last_entry) AS holder
ORDER BY l.key
