-- The holders and the waiters of a lock. $1: key. Returns a row for each, and the waiters in their
-- order. A waiter has no owner. After the four columns of a holder: the limit of holders, the
-- server's time, and when a shared entry was granted or the waiter came, in microseconds.
WITH l AS MATERIALIZED (
  SELECT :columns, clock_timestamp() AS t FROM :table AS l WHERE key = $1 AND :is_ready
)
SELECT l.token, item.id,
  (date_part('epoch', least(item.ends, l.t + '1000 years') - l.t) * 1e6)::bigint, 0, item.at_most,
  (date_part('epoch', l.t) * 1e6)::bigint, item.since
FROM l, LATERAL (
  SELECT id, ends, at_most, (date_part('epoch', since) * 1e6)::bigint AS since, 0 AS place
  FROM (:entries) AS entry
  UNION ALL
  -- A place is a time with three random digits behind it.
  SELECT NULL, ends, at_most, place / 1000, place FROM (:queue) AS waiter
) AS item
ORDER BY item.place
