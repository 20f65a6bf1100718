-- Ends a lock and wakes its waiters. $1: key, $2: owner, $3: payload of the message.
-- Returns a row if the owner had the lock.
-- `NOTIFY` takes a lock of the whole server until the commit, which must not wait for the disk. A
-- crash may undo the release, and then the lock ends with its ttl.
UPDATE fencelock SET owner = NULL, ends = clock_timestamp()
WHERE key = $1 AND CASE WHEN owner = $2 AND ends > clock_timestamp()
  THEN set_config('lock_timeout', '50ms', true) IS NOT NULL END
RETURNING pg_notify('fencelock', $3), set_config('synchronous_commit', 'off', true)
