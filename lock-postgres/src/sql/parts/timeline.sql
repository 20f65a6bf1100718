-- The server's timeline. Unlike the last checkpoint, this name has the new one immediately after a
-- promotion.
('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint
