-- Stores $1 as the idempotency record of the key $3, until the Unix time $2 in milliseconds. Returns no row if the
-- key's row is missing.
UPDATE lock_claims_v1 SET
    receipt = $1,
    receipt_ends_ms = CAST($2 AS INTEGER),
    expires_ms = MAX(expires_ms, CAST($2 AS INTEGER))
WHERE key = $3
RETURNING CAST('-' AS BLOB)
