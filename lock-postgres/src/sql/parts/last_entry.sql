-- The entry of the row `l` that lasts longest, with the microseconds that remain of it.
SELECT id,
  (date_part('epoch', least(ends, l.t + '1000 years') - l.t) * 1e6)::bigint AS remaining,
  count(*) OVER () - 1 AS others
FROM (:entries) AS entry ORDER BY ends DESC LIMIT 1
