-- Reads a page of up to 200 keys, starting at the key $1. The response is a comma-separated list, and each entry is
-- `<hex-encoded key> <`live`, `expired` or `none`, for its record> <hex-encoded owner>`.
SELECT CAST(coalesce(group_concat(hex(key) || ' ' || record || ' ' || hex(owner), ','), '') AS BLOB)
FROM (
    SELECT key, owner, CASE
        WHEN coalesce(length(receipt), 0) = 0 THEN 'none'
        WHEN receipt_ends_ms > {now_ms} THEN 'live'
        ELSE 'expired'
    END AS record
    FROM lock_claims_v1
    WHERE key >= $1
    ORDER BY key
    LIMIT 200
) AS page
