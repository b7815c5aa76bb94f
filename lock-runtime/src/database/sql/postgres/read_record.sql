-- Returns the idempotency record of the key $1 as `<remaining ms> <record>`, even if it has expired. Returns no row if
-- there is none.
SELECT convert_to(receipt_ends_ms - {now_ms} || ' ', 'UTF8') || receipt
FROM lock_claims_v1
WHERE key = $1 AND receipt IS NOT NULL
