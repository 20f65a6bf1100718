SELECT bool_and(has_function_privilege(to_regprocedure(name), 'execute') IS TRUE) FROM unnest(ARRAY[
  'pg_try_advisory_lock(int8)', 'pg_advisory_unlock_all()', 'pg_try_advisory_xact_lock(int8)',
  'pg_advisory_xact_lock_shared(int8)', 'pg_try_advisory_xact_lock_shared(int8)',
  'pg_try_advisory_lock_shared(int8)'
]) AS name
