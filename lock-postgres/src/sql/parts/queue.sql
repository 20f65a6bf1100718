-- The waiters of the row `l` that count as alive at `l.t`.
SELECT * FROM jsonb_to_recordset(l.waiters)
  AS waiter(place bigint, ends timestamptz, at_most bigint, channel bigint)
WHERE waiter.ends > l.t
