SELECT key, ends, token FROM :table
WHERE key > '{timeline ' AND key < '{timeline!' AND key LIKE '%}:fencelock:recovery'
