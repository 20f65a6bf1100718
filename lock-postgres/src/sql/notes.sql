-- A page of the keys of the notes of jobs. $1: the beginning of the keys, $2: a text that they all
-- contain, $3: the last key of the page before, $4: how many at most.
SELECT key FROM :table
WHERE key > $3 AND substring(key FROM 1 FOR octet_length($1)) = $1 AND position($2 IN key) > 0
  AND owner IS NOT NULL AND ends > clock_timestamp()
ORDER BY key LIMIT $4
