-- Returns the idempotency record of the key $1 as `<remaining ms> <record>`, even if it has expired. Returns no row if
-- there is none.
SELECT CAST((receipt_ends_ms - {now_ms}) || ' ' || receipt AS BLOB)
FROM lock_claims_v1
WHERE key = $1 AND receipt IS NOT NULL
