-- The holders and the waiters of locks. $1: an array of keys. Returns a row for each holder and
-- waiter, and the waiters in their order. A waiter has no owner. After the four columns of a
-- holder: the limit of holders; the server's time, and when a shared entry was granted or the
-- waiter came, in microseconds; the index of the key in the array, counted from 0.
WITH l AS MATERIALIZED (
  SELECT l.*, asked.number
  FROM unnest((SELECT $1 WHERE :is_ready)) WITH ORDINALITY AS asked(key, number), LATERAL (
    SELECT :columns, clock_timestamp() AS t FROM :table AS l WHERE key = asked.key
  ) AS l
)
SELECT l.token, item.id,
  (date_part('epoch', least(item.ends, l.t + '1000 years') - l.t) * 1e6)::bigint, 0, item.at_most,
  (date_part('epoch', l.t) * 1e6)::bigint, item.since, l.number - 1
FROM l, LATERAL (
  SELECT id, ends, at_most, (date_part('epoch', since) * 1e6)::bigint AS since, 0 AS place
  FROM (:entries) AS entry
  UNION ALL
  -- A place is a time with three random digits behind it.
  SELECT NULL, ends, at_most, place / 1000, place FROM (:queue) AS waiter
) AS item
ORDER BY item.place
