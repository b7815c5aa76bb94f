-- Returns a row if the role $1 exists and can read or change the table's rows, including through PUBLIC or another
-- role. It reads no catalog table, because the user may lack the permission.
SELECT '-'::bytea
FROM CAST(to_regrole(convert_from($1, 'UTF8')) AS oid) AS found,
    pg_identify_object('pg_class'::regclass, 'lock_claims_v1'::regclass, 0) AS claims
WHERE has_schema_privilege(found, to_regnamespace(claims.schema), 'USAGE')
    AND (has_table_privilege(found, 'lock_claims_v1', 'DELETE')
        OR has_any_column_privilege(found, 'lock_claims_v1', 'SELECT, INSERT, UPDATE'))
