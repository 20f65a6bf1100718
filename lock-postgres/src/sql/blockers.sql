-- Whether a transaction blocks a lock that has no entry. $1: key. Returns nothing if not. Otherwise
-- returns each transaction that the row names, or one row of nulls.
--
-- `xmax` is the id of a transaction or of a group of them, and SQL cannot tell which. So the first
-- column says by which reading a transaction was found.
WITH l AS MATERIALIZED (
  SELECT xmax AS locker, tableoid AS relation, set_config('synchronous_commit', 'off', true)
  FROM (SELECT xmax, tableoid FROM :table WHERE key = $1 AND :is_ready OFFSET 0) AS l
), free AS MATERIALIZED (
  -- Waits for other clients of the lock, but not for a check.
  SELECT FROM l, :table AS free WHERE key = $1 AND (owner IS NULL OR ends <= clock_timestamp())
  FOR NO KEY UPDATE OF free
), probed AS MATERIALIZED (
  SELECT NOT EXISTS (SELECT FROM :table WHERE key = $1 FOR UPDATE SKIP LOCKED) AS is_blocked
  FROM free
), lockers AS (
  SELECT false AS is_member, locker AS xid FROM l
  UNION ALL
  SELECT true, xid FROM l, pg_get_multixact_members((
    SELECT locker FROM pg_class
    WHERE oid = l.relation AND mxid_age(locker) BETWEEN 1 AND mxid_age(relminmxid)
  ))
), locks AS MATERIALIZED (
  SELECT * FROM pg_locks WHERE granted AND pid <> pg_backend_pid()
)
SELECT named.* FROM probed LEFT JOIN (
  SELECT is_member, pid, xid::text, usename::text, application_name
  FROM lockers JOIN locks ON transactionid = xid JOIN pg_stat_activity USING (pid)
  WHERE pid IN (SELECT pid FROM locks JOIN l USING (relation) WHERE mode = 'RowShareLock')
) AS named ON true
WHERE is_blocked
