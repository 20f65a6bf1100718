(l.owner IS NULL OR l.ends <= clock_timestamp()) AND :waiters IS NULL
