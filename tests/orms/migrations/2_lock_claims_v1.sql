CREATE TABLE IF NOT EXISTS lock_claims_v1 (key BYTEA PRIMARY KEY, owner BYTEA NOT NULL, receipt BYTEA,
    receipt_ends_ms BIGINT NOT NULL DEFAULT 0, expires_ms BIGINT NOT NULL DEFAULT 0);
CREATE INDEX IF NOT EXISTS lock_claims_v1_expires ON lock_claims_v1 (expires_ms);
