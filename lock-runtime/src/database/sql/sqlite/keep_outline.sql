-- Keeps the outline row with the key $1 and the owner $2 for $3 milliseconds and at least another week, rounded to the day.
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
VALUES ($1, $2, (({now_ms} + CAST($3 AS INTEGER)) / 86400000 + 8) * 86400000)
ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, expires_ms = MAX(claim.expires_ms, excluded.expires_ms)
