-- Ends the claim of the owner $5 on the keys in $1, just before COMMIT. Unless $3 is empty, it also stores $3 as the
-- idempotency record of the key $2, for $4 milliseconds. Every parameter is a `bytea`, so `encode` turns $4 into text.
--
-- The response is `<number of ended rows> <table id>`, followed by `open` if the body's transaction is still open.
-- A row that fails a condition below is not counted, and the call then does not commit.
--
-- This is an upsert, because under SERIALIZABLE an UPDATE takes predicate locks that make unrelated keys fail.
WITH ended AS (
    -- A row that was deleted since the claim gets the owner 'missing', so it is not counted.
    INSERT INTO lock_claims_v1 AS claim (key, owner)
    SELECT decode(hex, 'hex'), 'missing'
    FROM {keys}
    ON CONFLICT (key) DO UPDATE SET
        owner = 'ended',
        receipt = CASE
            WHEN claim.key = $2 AND length($3::bytea) > 0 THEN $3
            ELSE claim.receipt
        END,
        receipt_ends_ms = CASE
            WHEN claim.key = $2 AND length($3) > 0 THEN {now_ms} + encode($4, 'escape')::bigint
            ELSE claim.receipt_ends_ms
        END,
        expires_ms = CASE
            WHEN claim.key = $2 THEN GREATEST(claim.expires_ms, {now_ms} + encode($4, 'escape')::bigint)
            ELSE claim.expires_ms
        END
    WHERE claim.owner = $5
        -- This setting is local to the body's transaction, so it is gone if the body has ended that itself.
        AND current_setting('lock_runtime.transaction', true) = 'open'
        -- Never replace a result, or a later version's record, that a function without `transaction` has stored since
        -- the claim. An in-doubt marker is replaced, because this transaction may be recording the side effect that is
        -- in doubt. A job's run is replaced too, because the claim has checked that it is older.
        AND (
            claim.key = $2
            AND length($3) > 0
            -- The first six bytes of an in-doubt marker and of a job run, which `receipt.rs` describes.
            AND substr(claim.receipt, 1, 6) NOT IN ('1 mark', '1 run ')
            AND claim.receipt_ends_ms > {now_ms}
        ) IS NOT TRUE
    RETURNING owner
)
SELECT convert_to(
    concat_ws(' ', count(*), 'lock_claims_v1'::regclass::oid, current_setting('lock_runtime.transaction', true)),
    'UTF8'
)
FROM ended
WHERE owner = 'ended'
