-- Claims the rows of the hex-encoded keys in $1 for the owner $2, and returns the idempotency record (the column
-- `receipt`) of the key $3. It replaces any earlier owner, which then cannot commit, so the latest claim wins.
-- `src/transaction.rs` describes the whole protocol.
--
-- The response is `<table id> <now in ms> <remaining ms> <record>`, or `<table id> <now in ms> -` without an
-- unexpired record. `end.sql` returns the table id too, which detects a body that has changed `search_path`.
WITH claimed AS (
    INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
    SELECT decode(hex, 'hex'), $2::bytea, GREATEST({claim_ends_ms}, {record_ends_ms})
    FROM {keys}
    ON CONFLICT (key) DO UPDATE SET
        owner = excluded.owner,
        expires_ms = GREATEST(claim.expires_ms, {claim_ends_ms})
    RETURNING key, receipt, receipt_ends_ms - {now_ms} AS life
)
SELECT
    convert_to('lock_claims_v1'::regclass::oid || ' ' || {now_ms} || ' ', 'UTF8')
    || CASE WHEN life > 0 THEN convert_to(life || ' ', 'UTF8') || receipt ELSE '-' END
FROM claimed
WHERE key = $3 -- `hold.sql` appends a condition here.
