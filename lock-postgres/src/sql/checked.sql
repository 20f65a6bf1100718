-- Checks a lock in the application's transaction. $1: key, $2: token, $3: the milliseconds for
-- which the transaction may be idle, or 0. A shorter limit stays. Works with and without the
-- migration.
SELECT coalesce(
  (
    SELECT CASE WHEN owner = :shared AND to_jsonb(l) @? '$.holders[*] ? (@.at_most < 4294967295)'
      THEN 'counted' ELSE 'held' END
    FROM :table AS l
    WHERE key = $1 AND token = $2 AND owner IS NOT NULL AND ends > clock_timestamp() FOR KEY SHARE
  ),
  (SELECT 'taken' FROM :table WHERE key = $1 AND owner IS NOT NULL AND ends > clock_timestamp()),
  'absent'
) AS verdict, CASE WHEN $3 > 0 THEN set_config('idle_in_transaction_session_timeout', least($3, nullif(
  date_part('epoch', current_setting('idle_in_transaction_session_timeout')::interval) * 1000, 0
)::bigint)::text, true) END,
-- A holder that freezes while an answer is on its way is not idle, but it stops reading.
CASE WHEN $3 > 0 THEN set_config('tcp_user_timeout', least(
  $3, nullif(current_setting('tcp_user_timeout')::bigint, 0)
)::text, true) END
