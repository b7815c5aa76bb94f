-- The statements that read and write lock_claims_v1, formatted for reading. A test generates this file.
-- lock-runtime/src/database/statements.rs explains each statement, its parameters and its response.
-- Timeouts are shown for a `ttl` of 8 s and a `wait` of 5 s, with the default isolation level.

-- Begin the claim
BEGIN IMMEDIATE;

-- Claim a key
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
VALUES (
  $1,
  $2,
  (CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) / 3600000 + 169) * 3600000
)
ON CONFLICT (key) DO UPDATE SET
  owner = excluded.owner, expires_ms = MAX(claim.expires_ms, excluded.expires_ms)
RETURNING
  CAST(
    CASE
      WHEN key <> $3 THEN ''
      ELSE 'main ' || CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) || ' ' || CASE
        WHEN receipt_ends_ms > CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) THEN (receipt_ends_ms - CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)) || ' ' || receipt
        ELSE '-'
      END
    END AS BLOB
  );

-- End the claim, just before COMMIT
UPDATE lock_claims_v1 SET
  owner = CAST('ended' AS BLOB),
  receipt = CASE WHEN $1 = $2 AND length($3) > 0 THEN $3 ELSE receipt END,
  receipt_ends_ms = CASE
    WHEN $1 = $2
    AND length($3) > 0 THEN CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) + CAST($4 AS INTEGER)
    ELSE receipt_ends_ms
  END,
  expires_ms = CASE
    WHEN $1 = $2 THEN MAX(
      expires_ms,
      CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) + CAST($4 AS INTEGER)
    )
    ELSE expires_ms
  END
WHERE key = $1 AND owner = $5
RETURNING CAST('1 main open' AS BLOB);

-- Lock the row of an idempotency record
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
VALUES (
  $1,
  CAST('none' AS BLOB),
  (CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) / 3600000 + 169) * 3600000
)
ON CONFLICT (key) DO UPDATE SET
  expires_ms = MAX(claim.expires_ms, excluded.expires_ms)
RETURNING
  CAST(
    CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) || ' ' || coalesce(
      (receipt_ends_ms - CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)) || ' ' || receipt,
      '-'
    ) AS BLOB
  );

-- Write an idempotency record
UPDATE lock_claims_v1 SET
  receipt = $1,
  receipt_ends_ms = CAST($2 AS INTEGER),
  expires_ms = MAX(expires_ms, CAST($2 AS INTEGER))
WHERE key = $3
RETURNING CAST('-' AS BLOB);

-- Read an idempotency record
SELECT
  CAST(
    (receipt_ends_ms - CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)) || ' ' || receipt AS BLOB
  )
FROM lock_claims_v1
WHERE key = $1 AND receipt IS NOT NULL;

-- List in-doubt markers and job runs
SELECT CAST(hex(max(key)) || ',' || coalesce(group_concat (entry, ','), '') AS BLOB)
FROM (
  SELECT
    key,
    CASE
      WHEN CAST(substr(receipt, 1, 6) AS TEXT) IN ('1 mark', '1 run ') THEN hex(key) || ' ' || hex(
        (receipt_ends_ms - CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)) || ' ' || receipt
      )
    END AS entry
  FROM lock_claims_v1
  WHERE key >= $1
  ORDER BY key
  LIMIT 2000
);

-- Begin to delete expired rows
BEGIN IMMEDIATE;

-- Delete expired rows
DELETE FROM lock_claims_v1
WHERE
  key IN (
    SELECT key
    FROM lock_claims_v1
    WHERE expires_ms < CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)
    ORDER BY expires_ms
    LIMIT 256
  )
RETURNING CAST('-' AS BLOB);
