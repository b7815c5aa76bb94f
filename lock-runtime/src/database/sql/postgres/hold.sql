-- The claim for `once_per` and `redis = optional`, where the body continues the claim's transaction.
-- `{claim}` is `claim.sql`, and $4 is the transaction's idle timeout in milliseconds. Every parameter is a `bytea`, so `encode` turns $4 into text.
-- $5 is how many milliseconds the call's idempotency record will be kept.
--
-- The added condition is always true, and is only there to change the settings. `count(*)` makes it wait until all
-- rows are locked.
{claim}
AND (
    SELECT
        count(*)
        -- Restore the user's timeouts, which the transaction's BEGIN script has saved.
        || set_config('lock_timeout', current_setting('lock_runtime.lock_timeout'), true)
        || set_config('statement_timeout', current_setting('lock_runtime.statement_timeout'), true)
        -- Make the server end the transaction if this process freezes or becomes unreachable.
        || set_config('idle_in_transaction_session_timeout', encode($4, 'escape'), true)
        || set_config('tcp_user_timeout', encode($4, 'escape'), true)
    FROM claimed
) IS NOT NULL
