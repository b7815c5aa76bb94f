-- Keeps the outline row with the key $1 for $2 milliseconds and at least another week, rounded to the day.
-- It locks nothing if the row already lasts that long.
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
SELECT $1, 'outline', until
FROM (SELECT (({now_ms} + encode($2, 'escape')::bigint) / 86400000 + 8) * 86400000 AS until) AS wanted
WHERE NOT EXISTS (SELECT 1 FROM lock_claims_v1 WHERE key = $1 AND expires_ms >= until)
ON CONFLICT (key) DO UPDATE SET expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms)
