-- A text that is the same for all connections to one database of one running server.
SELECT current_database() || ' ' || (date_part('epoch', pg_postmaster_start_time()) * 1e6)::bigint
