), done AS (
  UPDATE fencelock AS l SET ends = greatest(
    CASE WHEN NOT mine.exactly THEN l.ends END,
    clock_timestamp() + mine.ttl * interval '1 us'
  )
  FROM mine WHERE l.key = mine.key
  RETURNING mine.n
)
SELECT CASE
  WHEN done.n IS NOT NULL THEN 'held'
  WHEN l.key IS NULL THEN 'absent'
  WHEN l.owner <> asked.owner THEN 'taken'
  ELSE 'locked'
END AS answer
FROM asked
LEFT JOIN done ON done.n = asked.n
LEFT JOIN fencelock AS l ON l.key = asked.key AND l.owner IS NOT NULL AND l.ends > clock_timestamp()
ORDER BY asked.n
