-- Returns a row if the role $1 exists and has any privilege on the table or on one of its columns, including through
-- PUBLIC or another role. It reads no catalog table, because the user may lack the permission.
SELECT '-'::bytea
FROM CAST(to_regrole(convert_from($1, 'UTF8')) AS oid) AS found
WHERE has_table_privilege(found, 'lock_claims_v1', 'DELETE, TRUNCATE, TRIGGER')
    OR has_any_column_privilege(found, 'lock_claims_v1', 'SELECT, INSERT, UPDATE, REFERENCES')
