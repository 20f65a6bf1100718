-- The keys of the notes of jobs. $1: the beginning of the keys, $2: a text that they all contain.
SELECT key FROM :table
WHERE substring(key FROM 1 FOR octet_length($1)) = $1 AND position($2 IN key) > 0
  AND owner IS NOT NULL AND ends > clock_timestamp()
