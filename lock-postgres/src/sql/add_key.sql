DO $$
BEGIN
  -- No lock works without the key, so this wait delays none.
  SET LOCAL lock_timeout = '30s';
  ALTER TABLE fencelock ADD PRIMARY KEY (key);
EXCEPTION WHEN unique_violation THEN
  -- A repeated restore has loaded the rows again. Keep the copy that holds the lock longest.
  SET LOCAL lock_timeout = '30s';
  LOCK TABLE fencelock;
  DELETE FROM fencelock AS l USING fencelock AS kept
  WHERE l.key = kept.key AND (l.ends, l.token, l.ctid) < (kept.ends, kept.token, kept.ctid);
  ALTER TABLE fencelock ADD PRIMARY KEY (key);
END $$
