-- The entries of the row `l` that have not ended at `l.t`.
SELECT * FROM (
  SELECT * FROM jsonb_to_recordset(l.holders)
    AS (id bytea, ends timestamptz, at_most bigint, since timestamptz)
  UNION ALL
  SELECT l.owner, l.ends, 1, NULL WHERE l.owner IS NOT NULL AND l.holders IS NULL
) AS entry WHERE least(entry.ends, l.ends) > l.t
