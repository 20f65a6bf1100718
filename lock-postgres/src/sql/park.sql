-- take.sql, after a wait for the holder's bell, if it has one.
-- $1: key, $2: owner, $3: ttl in microseconds, $4: place,
-- $5: the advisory lock that the listener of the waiter holds.
-- Returns the token and the one before it, or no row if nothing has changed.
WITH waited AS MATERIALIZED (
  SELECT token,
    -- Tells the release that this waiter needs no message.
    pg_try_advisory_xact_lock_shared(hashtextextended(encode($1, 'hex'), $4)),
    pg_advisory_xact_lock_shared(:bell)
  FROM :table WHERE key = $1 AND (SELECT :begins_grant)
    AND NOT jsonb_path_exists(waiters, '$[*] ? (@.place < $p)', jsonb_build_object('p', $4))
)
-- The snapshot is older than the release. `ON CONFLICT` locks and reads the newest row.
INSERT INTO :table AS l (key, owner, ends, token)
SELECT $1, $2, clock_timestamp() + $3 * interval '1 us', :microseconds FROM waited
ON CONFLICT (key) DO UPDATE SET
  owner = $2, holders = NULL, ends = excluded.ends, token = greatest(l.token + 1, excluded.token),
  waiters = nullif(
    jsonb_path_query_array(l.waiters, '$[*] ? (@.place != $p)', jsonb_build_object('p', $4)), '[]')
WHERE CASE
  WHEN l.owner IS NULL
    AND NOT jsonb_path_exists(l.waiters, '$[*] ? (@.place < $p)', jsonb_build_object('p', $4))
    -- The server does not notice that the client of a blocked statement has died.
    AND NOT pg_try_advisory_xact_lock($5)
    -- A new token needs the row lock that conflicts with the check in a transaction.
    AND EXISTS (SELECT FROM :table WHERE key = $1 FOR UPDATE SKIP LOCKED) THEN true
  -- Only a grant must wait for the disk.
  ELSE set_config('synchronous_commit', 'off', true) IS NULL
END
RETURNING token, (SELECT token FROM waited), :nonce
