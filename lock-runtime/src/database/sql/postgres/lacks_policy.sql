-- Returns a row if the user has the privileges for a claim, but is subject to row-level security. A missing privilege
-- and a missing policy have the same SQLSTATE, so the error code cannot distinguish them.
SELECT '-'::bytea
FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE']) AS needed
HAVING bool_and(has_table_privilege('lock_claims_v1', needed))
    AND row_security_active('lock_claims_v1')
