-- Claims the row of the key $1 for the owner $2. A call runs this once for each of its keys.
-- `src/transaction.rs` describes the whole protocol.
--
-- If $1 is $3, the response is `main <now in ms> <remaining ms> <record>` with the key's idempotency record, or
-- `main <now in ms> -` without an unexpired one. `main` stands in for PostgreSQL's table id. For the call's other keys,
-- the response is empty.
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
VALUES (
    $1,
    $2,
    -- Keep the row for a week (168 hours), rounded up to the hour so that its index entry rarely changes.
    ({now_ms} / 3600000 + 169) * 3600000
)
ON CONFLICT (key) DO UPDATE SET
    owner = excluded.owner,
    expires_ms = MAX(claim.expires_ms, excluded.expires_ms)
RETURNING CAST(
    CASE
        WHEN key <> $3 THEN ''
        ELSE 'main ' || {now_ms} || ' ' || CASE
            WHEN receipt_ends_ms > {now_ms} THEN (receipt_ends_ms - {now_ms}) || ' ' || receipt
            ELSE '-'
        END
    END AS BLOB
)
