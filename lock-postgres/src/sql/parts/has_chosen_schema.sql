-- The client has set a `search_path` of one schema, which is the same for all users.
CASE WHEN current_setting('search_path') ~ '[,$]' THEN false ELSE EXISTS (
  SELECT FROM pg_settings WHERE name = 'search_path' AND source IN ('client', 'session')
) END
