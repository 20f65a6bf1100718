CREATE TABLE IF NOT EXISTS fencelock (
  key bytea PRIMARY KEY,
  owner bytea,
  ends timestamptz NOT NULL,
  token bigint NOT NULL
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500);
