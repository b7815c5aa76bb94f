-- The statements that read and write lock_claims_v1, formatted for reading. A test generates this file.
-- lock-runtime/src/database/statements.rs explains each statement, its parameters and its response.
-- Timeouts are shown for a `ttl` of 8 s and a `wait` of 5 s, with the default isolation level.

-- Begin the claim
BEGIN;
COMMIT;
BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = '250ms';
SET LOCAL idle_in_transaction_session_timeout = '8s';

-- Claim a key
WITH
claimed AS (
  INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
  SELECT
    decode(hex, 'hex'),
    $2::bytea,
    ((extract(epoch FROM statement_timestamp()) * 1000)::bigint / 3600000 + 169) * 3600000
  FROM (SELECT encode($1, 'escape')) AS keys (hex)
  ON CONFLICT (key) DO UPDATE SET
    owner = excluded.owner, expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms)
  RETURNING
    key,
    receipt,
    receipt_ends_ms - (extract(epoch FROM statement_timestamp()) * 1000)::bigint AS life
)
SELECT
  convert_to(
    'lock_claims_v1'::regclass::oid || ' ' || (extract(epoch FROM statement_timestamp()) * 1000)::bigint || ' ',
    'UTF8'
  ) || CASE WHEN life > 0 THEN convert_to(life || ' ', 'UTF8') || receipt ELSE '-' END
FROM claimed
WHERE key = $3;

-- Commit the claim, and begin the body's transaction
SET LOCAL synchronous_commit = off;
COMMIT;
BEGIN;
SET LOCAL lock_runtime.transaction = 'open';

-- End the claim, just before COMMIT
WITH
ended AS (
  INSERT INTO lock_claims_v1 AS claim (key, owner)
  SELECT decode(hex, 'hex'), 'missing'
  FROM (SELECT encode($1, 'escape')) AS keys (hex)
  ON CONFLICT (key) DO UPDATE SET
    owner = 'ended',
    receipt = CASE WHEN claim.key = $2 AND length($3::bytea) > 0 THEN $3 ELSE claim.receipt END,
    receipt_ends_ms = CASE
      WHEN claim.key = $2
      AND length($3) > 0 THEN (extract(epoch FROM statement_timestamp()) * 1000)::bigint + encode($4, 'escape')::bigint
      ELSE claim.receipt_ends_ms
    END,
    expires_ms = CASE
      WHEN claim.key = $2 THEN GREATEST(
        claim.expires_ms,
        (extract(epoch FROM statement_timestamp()) * 1000)::bigint + encode($4, 'escape')::bigint
      )
      ELSE claim.expires_ms
    END
  WHERE
    claim.owner = $5
    AND current_setting('lock_runtime.transaction', true) = 'open'
    AND (
      claim.key = $2
      AND length($3) > 0
      AND substr(claim.receipt, 1, 8) IN ('1 result', '1 novalu')
      AND claim.receipt_ends_ms > (extract(epoch FROM statement_timestamp()) * 1000)::bigint
    ) IS NOT TRUE
  RETURNING owner
)
SELECT
  convert_to(
    concat_ws(
      ' ',
      count(*),
      'lock_claims_v1'::regclass::oid,
      current_setting('lock_runtime.transaction', true)
    ),
    'UTF8'
  )
FROM ended
WHERE owner = 'ended';

-- Claim several keys
WITH
claimed AS (
  INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
  SELECT
    decode(hex, 'hex'),
    $2::bytea,
    ((extract(epoch FROM statement_timestamp()) * 1000)::bigint / 3600000 + 169) * 3600000
  FROM unnest(string_to_array(encode($1, 'escape'), ','))
  WITH ORDINALITY AS keys (hex, place)
  ORDER BY place
  ON CONFLICT (key) DO UPDATE SET
    owner = excluded.owner, expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms)
  RETURNING
    key,
    receipt,
    receipt_ends_ms - (extract(epoch FROM statement_timestamp()) * 1000)::bigint AS life
)
SELECT
  convert_to(
    'lock_claims_v1'::regclass::oid || ' ' || (extract(epoch FROM statement_timestamp()) * 1000)::bigint || ' ',
    'UTF8'
  ) || CASE WHEN life > 0 THEN convert_to(life || ' ', 'UTF8') || receipt ELSE '-' END
FROM claimed
WHERE key = $3;

-- End the claim of several keys
WITH
ended AS (
  INSERT INTO lock_claims_v1 AS claim (key, owner)
  SELECT decode(hex, 'hex'), 'missing'
  FROM unnest(string_to_array(encode($1, 'escape'), ','))
  WITH ORDINALITY AS keys (hex, place)
  ORDER BY place
  ON CONFLICT (key) DO UPDATE SET
    owner = 'ended',
    receipt = CASE WHEN claim.key = $2 AND length($3::bytea) > 0 THEN $3 ELSE claim.receipt END,
    receipt_ends_ms = CASE
      WHEN claim.key = $2
      AND length($3) > 0 THEN (extract(epoch FROM statement_timestamp()) * 1000)::bigint + encode($4, 'escape')::bigint
      ELSE claim.receipt_ends_ms
    END,
    expires_ms = CASE
      WHEN claim.key = $2 THEN GREATEST(
        claim.expires_ms,
        (extract(epoch FROM statement_timestamp()) * 1000)::bigint + encode($4, 'escape')::bigint
      )
      ELSE claim.expires_ms
    END
  WHERE
    claim.owner = $5
    AND current_setting('lock_runtime.transaction', true) = 'open'
    AND (
      claim.key = $2
      AND length($3) > 0
      AND substr(claim.receipt, 1, 8) IN ('1 result', '1 novalu')
      AND claim.receipt_ends_ms > (extract(epoch FROM statement_timestamp()) * 1000)::bigint
    ) IS NOT TRUE
  RETURNING owner
)
SELECT
  convert_to(
    concat_ws(
      ' ',
      count(*),
      'lock_claims_v1'::regclass::oid,
      current_setting('lock_runtime.transaction', true)
    ),
    'UTF8'
  )
FROM ended
WHERE owner = 'ended';

-- With `redis = optional`: begin one transaction for the claim and the body
BEGIN;
COMMIT;
BEGIN;
SELECT
  set_config('lock_runtime.lock_timeout', current_setting('lock_timeout'), true),
  set_config('lock_runtime.statement_timeout', current_setting('statement_timeout'), true);
SET LOCAL idle_in_transaction_session_timeout = '60s';
SET LOCAL lock_runtime.transaction = 'open';
SET LOCAL lock_timeout = '250ms';
SET LOCAL statement_timeout = '4900ms';

-- With `redis = optional`: claim a key
WITH
claimed AS (
  INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
  SELECT
    decode(hex, 'hex'),
    $2::bytea,
    ((extract(epoch FROM statement_timestamp()) * 1000)::bigint / 3600000 + 169) * 3600000
  FROM (SELECT encode($1, 'escape')) AS keys (hex)
  ON CONFLICT (key) DO UPDATE SET
    owner = excluded.owner, expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms)
  RETURNING
    key,
    receipt,
    receipt_ends_ms - (extract(epoch FROM statement_timestamp()) * 1000)::bigint AS life
)
SELECT
  convert_to(
    'lock_claims_v1'::regclass::oid || ' ' || (extract(epoch FROM statement_timestamp()) * 1000)::bigint || ' ',
    'UTF8'
  ) || CASE WHEN life > 0 THEN convert_to(life || ' ', 'UTF8') || receipt ELSE '-' END
FROM claimed
WHERE
  key = $3
  AND (
    SELECT
      count(*) || set_config('lock_timeout', current_setting('lock_runtime.lock_timeout'), true) || set_config('statement_timeout', current_setting('lock_runtime.statement_timeout'), true) || set_config('idle_in_transaction_session_timeout', encode($4, 'escape'), true) || set_config('tcp_user_timeout', encode($4, 'escape'), true)
    FROM claimed
  ) IS NOT NULL;

-- With `redis = optional`: claim several keys
WITH
claimed AS (
  INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
  SELECT
    decode(hex, 'hex'),
    $2::bytea,
    ((extract(epoch FROM statement_timestamp()) * 1000)::bigint / 3600000 + 169) * 3600000
  FROM unnest(string_to_array(encode($1, 'escape'), ','))
  WITH ORDINALITY AS keys (hex, place)
  ORDER BY place
  ON CONFLICT (key) DO UPDATE SET
    owner = excluded.owner, expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms)
  RETURNING
    key,
    receipt,
    receipt_ends_ms - (extract(epoch FROM statement_timestamp()) * 1000)::bigint AS life
)
SELECT
  convert_to(
    'lock_claims_v1'::regclass::oid || ' ' || (extract(epoch FROM statement_timestamp()) * 1000)::bigint || ' ',
    'UTF8'
  ) || CASE WHEN life > 0 THEN convert_to(life || ' ', 'UTF8') || receipt ELSE '-' END
FROM claimed
WHERE
  key = $3
  AND (
    SELECT
      count(*) || set_config('lock_timeout', current_setting('lock_runtime.lock_timeout'), true) || set_config('statement_timeout', current_setting('lock_runtime.statement_timeout'), true) || set_config('idle_in_transaction_session_timeout', encode($4, 'escape'), true) || set_config('tcp_user_timeout', encode($4, 'escape'), true)
    FROM claimed
  ) IS NOT NULL;

-- Check whether the table is locked
SELECT
  convert_to(set_config('lock_timeout', ceil(extract(epoch FROM most) * 500)::text, true), 'UTF8')
FROM CAST(current_setting('statement_timeout') AS interval) AS most
WHERE most BETWEEN '1ms' AND '300ms' AND most / 2 < current_setting('lock_timeout'):: interval;

-- Check whether the table is locked
LOCK TABLE lock_claims_v1 IN ROW EXCLUSIVE MODE;

-- Check whether the table is locked
SELECT '-'::bytea
FROM pg_index
WHERE indrelid = 'lock_claims_v1'::regclass AND pg_relation_size(indexrelid) < 0;

-- Lock the row of an idempotency record
INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms)
VALUES (
  $1,
  'none',
  ((extract(epoch FROM statement_timestamp()) * 1000)::bigint / 3600000 + 169) * 3600000
)
ON CONFLICT (key) DO UPDATE SET
  expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms)
RETURNING
  convert_to((extract(epoch FROM statement_timestamp()) * 1000)::bigint || ' ', 'UTF8') || coalesce(
    convert_to(
      receipt_ends_ms - (extract(epoch FROM statement_timestamp()) * 1000)::bigint || ' ',
      'UTF8'
    ) || receipt,
    '-'
  );

-- Write an idempotency record
UPDATE lock_claims_v1 SET
  receipt = $1,
  receipt_ends_ms = encode($2, 'escape')::bigint,
  expires_ms = GREATEST(expires_ms, encode($2, 'escape')::bigint)
WHERE key = $3
RETURNING '-'::bytea;

-- Read an idempotency record
SELECT
  convert_to(
    receipt_ends_ms - (extract(epoch FROM statement_timestamp()) * 1000)::bigint || ' ',
    'UTF8'
  ) || receipt
FROM lock_claims_v1
WHERE key = $1 AND receipt IS NOT NULL;

-- List in-doubt markers and job runs
WITH
page AS (
  SELECT
    key,
    CASE
      WHEN substr(receipt, 1, 6) IN ('1 mark', '1 run ') THEN convert_to(
        receipt_ends_ms - (extract(epoch FROM statement_timestamp()) * 1000)::bigint || ' ',
        'UTF8'
      ) || receipt
    END AS answer
  FROM lock_claims_v1
  WHERE key >= $1
  ORDER BY key
  LIMIT 2000
)
SELECT
  convert_to(
    concat_ws(
      ',',
      (SELECT encode(key, 'hex') FROM page ORDER BY key DESC LIMIT 1),
      string_agg(encode(key, 'hex') || ' ' || encode(answer, 'hex'), ',')
    ),
    'UTF8'
  )
FROM page;

-- Begin to delete expired rows
BEGIN;
COMMIT;
BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = '250ms';
SET LOCAL idle_in_transaction_session_timeout = '10s';
SET LOCAL synchronous_commit = off;

-- Delete expired rows
DELETE FROM lock_claims_v1
WHERE
  key = ANY (
    ARRAY(
      SELECT key
      FROM lock_claims_v1
      WHERE expires_ms < (extract(epoch FROM statement_timestamp()) * 1000)::bigint
      ORDER BY expires_ms
      LIMIT 256
      FOR UPDATE SKIP LOCKED
    )
  )
RETURNING '-'::bytea;
