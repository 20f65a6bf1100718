-- Ends the entries of a lock that match. $1: key, $2: a colon and the label, or empty, $3: the
-- fencing token in digits, or empty.
-- Returns each former and present holder, whether it was ended, and the row's token afterwards.
-- A free lock has one row of nulls.
WITH asked AS MATERIALIZED (
  SELECT $1 AS key WHERE :begins_grant
), l AS MATERIALIZED (
  SELECT l.* FROM asked, LATERAL (:locked_row) AS l
), held AS MATERIALIZED (
  SELECT entry.*, to_jsonb(entry) AS stored, :is_chosen AS is_ended
  FROM l, LATERAL (:entries) AS entry
), rest AS MATERIALIZED (
  SELECT count(*) > 0 AS is_held, max(ends) AS ends, jsonb_agg(stored) AS entries
  FROM held WHERE NOT is_ended
), written AS (
  UPDATE :table AS changed SET
    holders = rest.entries, -- if migrated
    owner = CASE WHEN is_held THEN l.owner END,
    ends = coalesce(rest.ends, l.t),
    token = CASE WHEN is_held THEN l.token ELSE greatest(l.token + 1, :microseconds) END
  FROM l, rest WHERE changed.key = $1 AND EXISTS (SELECT FROM held WHERE is_ended)
  RETURNING changed.token
)
SELECT l.token, id,
  (date_part('epoch', least(held.ends, l.t + '1000 years') - l.t) * 1e6)::bigint, 0, is_ended,
  (SELECT token FROM written), :nonce
FROM asked LEFT JOIN (l CROSS JOIN held) ON true
