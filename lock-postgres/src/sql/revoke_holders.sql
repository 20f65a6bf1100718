-- Gives the entries of a lock that match another owner, and keeps their expiry. The arguments and
-- the rows are those of force_if.sql, without a new token.
WITH asked AS MATERIALIZED (
  SELECT $1 AS key WHERE :begins_grant
), l AS MATERIALIZED (
  SELECT l.* FROM asked, LATERAL (:locked_row) AS l
), held AS MATERIALIZED (
  SELECT entry.*, to_jsonb(entry) AS stored, is_chosen,
    -- As in `Owner::revoked` of lock-core. An owner has 32 digits, and perhaps a colon and a label.
    -- With the mark, a label has at most 128 bytes.
    CASE WHEN NOT is_chosen OR substring(id FROM 34 FOR 9) = '(revoked)' THEN id
      WHEN octet_length(id) BETWEEN 34 AND 151
        THEN substring(id FOR 32) || ':(revoked) '::bytea || substring(id FROM 34)
      ELSE substring(id FOR 32) || ':(revoked)'::bytea
    END AS next_id
  FROM l, LATERAL (:entries) AS entry, LATERAL (SELECT :is_chosen AS is_chosen) AS choice
), written AS (
  UPDATE :table AS changed SET
    holders = CASE WHEN l.holders IS NOT NULL THEN ( -- if migrated
      SELECT jsonb_agg(stored || jsonb_build_object('id', next_id)) FROM held -- if migrated
    ) END, -- if migrated
    owner = CASE WHEN l.holders IS NULL THEN (SELECT next_id FROM held) ELSE l.owner END
  FROM l WHERE changed.key = $1 AND EXISTS (SELECT FROM held WHERE is_chosen)
)
SELECT l.token, id,
  (date_part('epoch', least(held.ends, l.t + '1000 years') - l.t) * 1e6)::bigint, 0, is_chosen,
  NULL::bigint, :nonce
FROM asked LEFT JOIN (l CROSS JOIN held) ON true
