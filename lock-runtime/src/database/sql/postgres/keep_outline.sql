-- Keeps the rows with the keys $1 and the owners $2, which are both hex-encoded and comma-separated, for $3 milliseconds
-- and at least another week, rounded to the day. It locks no row that is up to date, and the others in a fixed order.
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
SELECT decode(new_key, 'hex'), decode(new_owner, 'hex'), until
FROM
    unnest(string_to_array(encode($1, 'escape'), ','), string_to_array(encode($2, 'escape'), ',')) AS listed (new_key, new_owner),
    (SELECT (({now_ms} + encode($3, 'escape')::bigint) / 86400000 + 8) * 86400000 AS until) AS wanted
WHERE (
    SELECT owner = decode(new_owner, 'hex') AND expires_ms >= until
    FROM lock_claims_v1
    WHERE key = decode(new_key, 'hex')
) IS NOT TRUE
ORDER BY 1
ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms)
