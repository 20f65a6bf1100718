-- The client has set a `search_path` of one schema, which is the same for all users. A path in the
-- options of a login through a pooler does not count: the pooler may drop it for other clients.
CASE WHEN current_setting('search_path') ~ '[,$]' THEN false
  WHEN current_setting('search_path') = current_setting('fencelock.pooled_path', true) THEN false
  ELSE EXISTS (
    SELECT FROM pg_settings WHERE name = 'search_path' AND source IN ('client', 'session')
  ) END
