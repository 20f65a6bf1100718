-- Ends the session of a transaction, if that is still open. $1: its process, $2: its id.
SELECT pg_terminate_backend(pid) FROM pg_locks
WHERE pid = $1 AND transactionid::text = $2 AND granted AND :is_ready
