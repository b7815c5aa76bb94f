-- Deletes up to 256 expired rows, and returns a row if there were any.
DELETE FROM lock_claims_v1
WHERE key IN (
    SELECT key
    FROM lock_claims_v1
    WHERE expires_ms < {now_ms}
    ORDER BY expires_ms
    LIMIT 256
)
RETURNING CAST('-' AS BLOB)
