-- Gives up the bell. The session is our own, so it has no advisory lock of the application.
SELECT pg_advisory_unlock_all()
