-- Like `is_ready`, and then the commit waits for the disk, even if the session has turned
-- `synchronous_commit` off. Otherwise a crash could undo a change that the client relies on. A
-- stronger setting stays, and `on` would add a wait for a standby that nobody has asked for.
CASE WHEN NOT :is_ready THEN false
  WHEN current_setting('synchronous_commit') <> 'off' THEN true
  ELSE set_config('synchronous_commit', 'local', true) IS NOT NULL END
