-- Returns those of the privileges for a call that the user has.
SELECT convert_to(string_agg(needed, ' ' ORDER BY needed), 'UTF8')
FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS needed
WHERE has_table_privilege('lock_claims_v1', needed)
HAVING count(*) > 0
