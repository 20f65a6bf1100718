-- The holder of a lock. $1: key.
SELECT token, owner, (extract(epoch FROM ends - clock_timestamp()) * 1000000)::bigint AS remaining
FROM fencelock WHERE key = $1 AND owner IS NOT NULL AND ends > clock_timestamp()
