-- Like `is_ready`, and then the commit does not wait for the disk. This cannot be left to
-- `RETURNING`, because a statement that loses a race locks the row and returns nothing.
CASE WHEN :is_ready THEN set_config('synchronous_commit', 'off', true) IS NOT NULL END
