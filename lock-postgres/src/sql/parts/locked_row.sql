-- Locks the row of `asked.key`, and then reads the time `t`.
SELECT *, clock_timestamp() AS t FROM (
  SELECT :columns FROM :table AS l WHERE l.key = asked.key FOR NO KEY UPDATE :skip_locked
) AS l
