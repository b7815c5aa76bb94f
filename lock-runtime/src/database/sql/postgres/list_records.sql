-- Reads a page of up to 2,000 rows, starting at the key $1, and returns its in-doubt markers and job runs.
--
-- The response is a comma-separated list: the page's last key, and then one entry for each record. An entry is the key
-- and `<remaining ms> <record>`, separated by a space. Keys and records are hex-encoded.
WITH page AS (
    SELECT
        key,
        CASE
            -- The first six bytes of an in-doubt marker and of a job run, which `receipt.rs` describes.
            WHEN substr(receipt, 1, 6) IN ('1 mark', '1 run ')
            THEN convert_to(receipt_ends_ms - {now_ms} || ' ', 'UTF8') || receipt
        END AS answer
    FROM lock_claims_v1
    -- The range has no upper bound, because without statistics, PostgreSQL would then sort all of it for each page.
    WHERE key >= $1
    ORDER BY key
    LIMIT 2000
)
SELECT convert_to(
    concat_ws(
        ',',
        (SELECT encode(key, 'hex') FROM page ORDER BY key DESC LIMIT 1),
        string_agg(encode(key, 'hex') || ' ' || encode(answer, 'hex'), ',')
    ),
    'UTF8'
)
FROM page
