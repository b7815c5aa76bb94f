-- Stores $1 as the idempotency record of the key $3, until the Unix time $2 in milliseconds. Returns no row if the
-- key's row is missing.
UPDATE lock_claims_v1 SET
    receipt = $1,
    receipt_ends_ms = encode($2, 'escape')::bigint,
    expires_ms = GREATEST(expires_ms, encode($2, 'escape')::bigint)
WHERE key = $3
RETURNING '-'::bytea
