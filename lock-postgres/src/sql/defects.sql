-- Whether the table lacks the index that `ON CONFLICT (key)` needs, and whether revoke.sql has
-- anything to do.
SELECT relkind IN ('r', 'p') AND NOT EXISTS (
    SELECT FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
    WHERE indrelid = c.oid AND attname = 'key' AND indnkeyatts = 1
      AND indisunique AND indisvalid AND indpred IS NULL
  ),
  pg_has_role(relowner, 'USAGE') AND EXISTS (
    SELECT FROM aclexplode(relacl)
    WHERE grantee <> relowner AND grantee IN (to_regrole('anon'), to_regrole('authenticated'))
  )
FROM pg_class AS c WHERE oid = to_regclass(:table_name)
