-- Grants a released lock to the first waiter, which is exclusive. It is the short form of
-- attempt.sql for a migrated table. $1: key, $2: owner, $3: ttl in microseconds, $4: place.
-- Returns the token, or no row if nothing has changed.
UPDATE :table SET
  owner = $2, holders = NULL, ends = clock_timestamp() + $3 * interval '1 us',
  token = greatest(token + 1, :microseconds),
  waiters = nullif(
    jsonb_path_query_array(waiters, '$[*] ? (@.place != $p)', jsonb_build_object('p', $4)), '[]')
WHERE key = (
  SELECT key FROM :table WHERE key = $1 AND (SELECT :begins_grant) AND owner IS NULL
    AND NOT jsonb_path_exists(waiters, '$[*] ? (@.place < $p)', jsonb_build_object('p', $4))
  -- A new token needs the row lock that conflicts with the check in a transaction.
  FOR UPDATE SKIP LOCKED
)
RETURNING token
