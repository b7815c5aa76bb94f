-- Ends the claim of the owner $5 on the key $1, just before COMMIT. If $1 is $2 and $3 is not empty, it also stores $3
-- as the key's idempotency record, for $4 milliseconds.
--
-- Returns no row if the owner has changed. The claim is part of the body's transaction, so that is also the case after
-- an early rollback, which restores the previous owner.
UPDATE lock_claims_v1 SET
    owner = CAST('ended' AS BLOB),
    receipt = CASE
        WHEN $1 = $2 AND length($3) > 0 THEN $3
        ELSE receipt
    END,
    receipt_ends_ms = CASE
        WHEN $1 = $2 AND length($3) > 0 THEN {now_ms} + CAST($4 AS INTEGER)
        ELSE receipt_ends_ms
    END,
    expires_ms = CASE
        WHEN $1 = $2 THEN MAX(expires_ms, {now_ms} + CAST($4 AS INTEGER))
        ELSE expires_ms
    END
WHERE key = $1 AND owner = $5
    -- After an early COMMIT, a function without `transaction` may have stored a record. As in PostgreSQL, only an
    -- in-doubt marker or a job's run is replaced.
    AND (
        $1 = $2
        AND length($3) > 0
        AND CAST(substr(receipt, 1, 6) AS TEXT) NOT IN ('1 mark', '1 run ')
        AND receipt_ends_ms > {now_ms}
    ) IS NOT TRUE
-- As in PostgreSQL: one row had this owner, the table is `main`, and the transaction is open.
RETURNING CAST('1 main open' AS BLOB)
