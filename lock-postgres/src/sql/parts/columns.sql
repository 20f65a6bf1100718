l.key, l.owner, l.ends, l.token, :waiters AS waiters,
-- Processes without the migration leave `holders` as it is when they replace the owner.
CASE WHEN l.owner = :shared THEN :holders END AS holders
