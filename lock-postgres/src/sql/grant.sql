-- Grants one exclusive lock that is free and has no waiters. It is the short form of acquire.sql,
-- and does not describe a busy lock. $1: key, $2: owner, $3: ttl in microseconds.
-- Returns the token, or no row if nothing has changed.
INSERT INTO :table AS l (key, owner, ends, token)
SELECT $1, $2, clock_timestamp() + $3 * interval '1 us', :microseconds
-- With `AND`, the server would lock the row before it has limited its waits.
WHERE CASE WHEN :begins_grant THEN
  -- A transaction that has checked the lock keeps this from locking the row.
  EXISTS (SELECT FROM :table AS l WHERE key = $1 AND :is_free FOR UPDATE SKIP LOCKED)
  OR NOT EXISTS (SELECT FROM :table WHERE key = $1)
END
ON CONFLICT (key) DO UPDATE SET
  key = excluded.key, -- waits for such a transaction if the row is newer than this statement
  holders = NULL, -- if migrated
  owner = excluded.owner,
  ends = excluded.ends,
  token = greatest(l.token + 1, excluded.token)
WHERE :is_free
RETURNING token, :was_migrated, :nonce
