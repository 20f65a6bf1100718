-- The settings with which a crash forgets grants, as one text. It is empty if there are none.
SELECT concat_ws(', ',
  CASE WHEN current_setting('fsync') = 'off' THEN 'fsync is off' END,
  CASE WHEN relpersistence = 'u' THEN 'the table is unlogged' END)
FROM pg_class WHERE oid = to_regclass(:table_name)
