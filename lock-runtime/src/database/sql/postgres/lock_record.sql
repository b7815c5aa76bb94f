-- Locks the row of the key $1 without changing its owner, and returns its idempotency record, even if that has expired.
--
-- The response is `<now in ms> <remaining ms> <record>`, or `<now in ms> -` without a record.
--
-- This is an upsert, so it also waits for a newly inserted row that is not committed yet.
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
VALUES ($1, 'none', ({now_ms} / 3600000 + 169) * 3600000) -- a week, rounded up to the hour
ON CONFLICT (key) DO UPDATE SET
    expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms)
RETURNING
    convert_to({now_ms} || ' ', 'UTF8')
    || coalesce(convert_to(receipt_ends_ms - {now_ms} || ' ', 'UTF8') || receipt, '-')
