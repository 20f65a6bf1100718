-- Lets a test see the statements and the messages of all backends, and pause a statement.
ALTER DATABASE postgres SET search_path = public, pg_catalog;
CREATE TABLE statements (number serial, name text, is_durable bool, table_scans bigint);
CREATE TABLE messages (number serial, channel text, payload text);
CREATE TABLE paused (name text);

-- The file of the running statement. Only `EXECUTE` has that name, and the others have its text.
CREATE FUNCTION statement_name() RETURNS text LANGUAGE sql AS $$
  SELECT CASE
    WHEN query ~ 'EXECUTE fencelock_' THEN substring(query FROM 'EXECUTE fencelock_(\w+)_')
    WHEN query ~ '\*/ +INSERT' THEN 'grant'
    WHEN query ~ 'reply AS \( *UPDATE.*at_most' THEN 'free'
    WHEN query ~ 'reply AS \( *UPDATE.*pg_notify' THEN 'free_uncontended'
    WHEN query ~ '\*/ +WITH held AS' THEN 'free_batch'
    WHEN query ~ 'granted AS' THEN 'acquire'
    WHEN query ~ 'tries AS' THEN 'attempt'
    WHEN query ~ 'woken AS' THEN 'release'
  END FROM current_query() AS query
$$;

CREATE FUNCTION record_statement() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO statements (name, is_durable, table_scans)
  SELECT name, current_setting('synchronous_commit') = 'on', pg_stat_get_xact_numscans(TG_RELID)
  FROM statement_name() AS name WHERE name IS NOT NULL;
  RETURN NULL;
END $$;
-- It also fires for `ON CONFLICT DO UPDATE`, and if no row changes.
CREATE TRIGGER recording AFTER UPDATE ON fencelock EXECUTE FUNCTION record_statement();

CREATE FUNCTION public.pg_notify(text, text) RETURNS void LANGUAGE sql AS $$
  INSERT INTO messages (channel, payload) VALUES ($1, $2)
$$;

-- A statement reads the clock after it has taken its snapshot, and before it locks a row that has
-- an owner or creates a new one.
CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz LANGUAGE plpgsql AS $$ BEGIN
  WHILE EXISTS (SELECT FROM paused WHERE name = statement_name()) LOOP
    PERFORM pg_sleep(0.05);
  END LOOP;
  RETURN pg_catalog.clock_timestamp();
END $$
