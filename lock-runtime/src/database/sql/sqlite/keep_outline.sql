-- Keeps the outline row with the key $1 for $2 milliseconds and at least another week, rounded to the day.
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
VALUES ($1, CAST('outline' AS BLOB), (({now_ms} + CAST($2 AS INTEGER)) / 86400000 + 8) * 86400000)
ON CONFLICT (key) DO UPDATE SET expires_ms = MAX(claim.expires_ms, excluded.expires_ms)
