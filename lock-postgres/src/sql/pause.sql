-- Like recovery.sql, but it only reads. $1: the lifetime of a marker in microseconds.
WITH server AS MATERIALIZED (:server_identity WHERE :is_ready), markers AS (:stored_markers)
:server_history
