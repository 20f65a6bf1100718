-- Whether the user may select, insert, update and delete the rows of the table, and its name.
SELECT has_table_privilege(id, 'SELECT'), has_table_privilege(id, 'INSERT'),
  has_table_privilege(id, 'UPDATE'), has_table_privilege(id, 'DELETE'),
  quote_ident(current_user), id::regclass::text
FROM (SELECT to_regclass(:table_name)::oid AS id) AS found
