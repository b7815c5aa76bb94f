-- Stores the in-doubt marker $2 for the key $1, for $3 milliseconds, unless the key has an unexpired record. Returns the
-- row's owner if it has done so. The caller rolls back afterwards, so the marker stays only if the transaction had ended.
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms, receipt, receipt_ends_ms)
VALUES ($1, CAST('none' AS BLOB), {now_ms} + CAST($3 AS INTEGER), $2, {now_ms} + CAST($3 AS INTEGER))
ON CONFLICT (key) DO UPDATE SET
    expires_ms = MAX(claim.expires_ms, excluded.expires_ms),
    receipt = excluded.receipt,
    receipt_ends_ms = excluded.receipt_ends_ms
WHERE (claim.receipt_ends_ms > {now_ms}) IS NOT TRUE
RETURNING owner
