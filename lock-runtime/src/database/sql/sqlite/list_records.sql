-- Reads a page of up to 2,000 rows, starting at the key $1, and returns its in-doubt markers and job runs.
--
-- The response is a comma-separated list: the page's last key, and then one entry for each record. An entry is the key
-- and `<remaining ms> <record>`, separated by a space. Keys and records are hex-encoded.
SELECT CAST(hex(max(key)) || ',' || coalesce(group_concat(entry, ','), '') AS BLOB)
FROM (
    SELECT
        key,
        CASE
            -- The first six bytes of an in-doubt marker and of a job run, which `receipt.rs` describes.
            WHEN CAST(substr(receipt, 1, 6) AS TEXT) IN ('1 mark', '1 run ')
            THEN hex(key) || ' ' || hex((receipt_ends_ms - {now_ms}) || ' ' || receipt)
        END AS entry
    FROM lock_claims_v1
    WHERE key >= $1
    ORDER BY key
    LIMIT 2000
)
