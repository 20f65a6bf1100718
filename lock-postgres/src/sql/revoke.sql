-- Supabase grants these roles access to new tables, and serves them over HTTP.
EXECUTE coalesce((
  SELECT 'REVOKE ALL ON fencelock FROM ' || string_agg(DISTINCT grantee::regrole::text, ', ')
    || ' CASCADE'
  FROM pg_class, aclexplode(relacl)
  WHERE oid = 'fencelock'::regclass AND pg_has_role(relowner, 'USAGE') AND grantee <> relowner
    AND grantee IN (to_regrole('anon'), to_regrole('authenticated'))
), '');
