-- Creates or updates the row of the key $1 without changing its owner, and returns its idempotency record, even if that
-- has expired.
--
-- The response is `<now in ms> <remaining ms> <record>`, or `<now in ms> -` without a record.
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
VALUES ($1, CAST('none' AS BLOB), ({now_ms} / 3600000 + 169) * 3600000) -- a week, rounded up to the hour
ON CONFLICT (key) DO UPDATE SET
    expires_ms = MAX(claim.expires_ms, excluded.expires_ms)
RETURNING CAST(
    {now_ms} || ' ' || coalesce((receipt_ends_ms - {now_ms}) || ' ' || receipt, '-') AS BLOB
)
