-- Whether an operator means the entry `id` of the row `l`. $2: a colon and the label, or empty,
-- $3: the fencing token in digits, or empty.
($2 = '' OR substring(id FROM 33) = $2 AND encode(substring(id FOR 32), 'escape') !~ '[^0-9a-f]')
  AND ($3 = '' OR l.token::text = $3)
