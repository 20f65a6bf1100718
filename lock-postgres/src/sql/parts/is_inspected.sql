-- True if the server has the timeline that the client has inspected. Otherwise the cast fails, and
-- with it the statement.
CASE WHEN :timeline = :inspected THEN true
  ELSE concat('fencelock: the server has changed, and has timeline ', :timeline)::boolean END
