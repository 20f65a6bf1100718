WITH held AS MATERIALIZED (
  SELECT FROM fencelock
  WHERE key = $1 AND token = $2 AND owner IS NOT NULL AND ends > clock_timestamp() FOR KEY SHARE
)
SELECT CASE count(*) WHEN 1 THEN 1
  ELSE ('the lock is not held any more: rows ' || count(*))::int END
FROM held
