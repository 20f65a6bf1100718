-- The roles for everybody that can write to the table, as one text, and the table's name. Returns
-- nothing if there are none. Supabase runs the requests of its HTTP API as anon and authenticated.
WITH roles AS (
  SELECT 0::oid AS id, 'public'::name AS name, 'PUBLIC' AS shown
  UNION ALL
  SELECT oid, rolname, rolname::text FROM pg_roles WHERE rolname IN ('anon', 'authenticated')
)
SELECT string_agg(shown, ', ' ORDER BY shown), c.oid::regclass::text
FROM pg_class AS c, roles
WHERE c.oid = to_regclass(:table_name)
  -- A permission of PUBLIC counts for each role that may use the schema.
  AND (id = 0 OR has_schema_privilege(name, relnamespace, 'USAGE'))
  AND (has_any_column_privilege(name, c.oid, 'INSERT, UPDATE')
    OR has_table_privilege(name, c.oid, 'DELETE, TRUNCATE'))
  AND (NOT relrowsecurity OR EXISTS (
    SELECT FROM pg_policy, unnest(polroles) AS role
    WHERE polrelid = c.oid AND polpermissive AND polcmd <> 'r'
      AND CASE WHEN role = 0 THEN true WHEN id = 0 THEN false
        ELSE pg_has_role(id, role, 'USAGE') END
  ))
GROUP BY c.oid
