-- Renews locks. Arrays of $1: keys, $2: owners, $3: ttls in microseconds, $4: whether to shorten.
-- Returns an answer for each, in this order. Rows are locked in the order of their keys, so that two
-- batches do not wait for each other.
WITH bounded AS MATERIALIZED (
  SELECT set_config('lock_timeout', '50ms', true)
), asked AS MATERIALIZED (
  SELECT * FROM unnest($1, $2, $3, $4) WITH ORDINALITY AS asked(key, owner, ttl, exactly, n)
), mine AS MATERIALIZED (
  SELECT l.key, asked.n, asked.ttl, asked.exactly
  FROM bounded, asked JOIN fencelock AS l ON l.key = asked.key AND l.owner = asked.owner
  WHERE l.ends > clock_timestamp()
  ORDER BY l.key FOR NO KEY UPDATE OF l
