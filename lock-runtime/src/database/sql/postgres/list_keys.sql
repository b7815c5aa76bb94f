-- Reads a page of up to 200 keys, starting at the key $1. The response is a comma-separated list, and each entry is
-- `<hex-encoded key> <1 if it has an unexpired record, and otherwise 0> <hex-encoded owner>`.
SELECT convert_to(coalesce(string_agg(encode(key, 'hex') || ' ' || has_record::int || ' ' || encode(owner, 'hex'), ','), ''), 'UTF8')
FROM (
    SELECT key, owner, coalesce(length(receipt) > 0 AND receipt_ends_ms > {now_ms}, false) AS has_record
    FROM lock_claims_v1
    WHERE key >= $1
    ORDER BY key
    LIMIT 200
) AS page
