-- The tables named fencelock. For each: its schema, whether the client's name for the table leads
-- to it, whether it is migrated, whether row-level security hides all its rows, whether the client
-- chose one schema, whether the `search_path` has one schema, wherever it was set, and whether it
-- is a view.
WITH login AS MATERIALIZED (
  SELECT to_regclass(:table_name) AS ours, current_schemas(true) AS schemas,
    :has_chosen_schema AS has_chosen_schema, current_setting('search_path') AS path
  WHERE :is_ready
)
SELECT nspname::text, c.oid = ours,
  EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'waiters'),
  row_security_active(c.oid) AND NOT EXISTS (
    SELECT FROM pg_policy, unnest(polroles) AS role
    WHERE polrelid = c.oid AND polpermissive AND polcmd IN ('*', 'r')
      AND CASE WHEN role = 0 THEN true ELSE pg_has_role(role, 'USAGE') END
  ),
  has_chosen_schema, path !~ '[,$]', relkind = 'v'
FROM login, pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
WHERE relname = 'fencelock' AND relkind IN ('r', 'p', 'v', 'f') AND relpersistence <> 't'
  -- The query sees a new table a moment before the session's cache of names does. It counts as
  -- missing until then, and not as a table that the search_path does not find.
  AND (ours IS NOT NULL OR nspname <> ALL (schemas))
ORDER BY nspname
