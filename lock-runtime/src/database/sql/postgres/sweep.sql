-- Deletes up to 256 expired rows, and returns a row if there were any. It skips locked rows, so it never waits for a
-- call.
DELETE FROM lock_claims_v1
WHERE key = ANY (ARRAY(
    SELECT key
    FROM lock_claims_v1
    WHERE expires_ms < {now_ms}
    ORDER BY expires_ms
    LIMIT 256
    FOR UPDATE SKIP LOCKED
))
RETURNING '-'::bytea
