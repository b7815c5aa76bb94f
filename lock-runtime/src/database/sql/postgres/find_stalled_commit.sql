-- Returns a row if a commit that this user can see in `pg_stat_activity` has waited 9 s or more for a synchronous
-- standby. That is just under the minimum commit timeout, and longer than ordinary replication lag.
SELECT '-'::bytea
FROM pg_stat_activity
WHERE wait_event = 'SyncRep'
    -- A commit with an unknown start counts too.
    AND (statement_timestamp() - query_start < interval '9s') IS NOT TRUE
LIMIT 1
