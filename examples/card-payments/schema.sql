-- The primary key also rejects a retry that comes after the time of `remember`.
CREATE TABLE payments (
    id text PRIMARY KEY,
    customer bigint NOT NULL,
    cents bigint NOT NULL,
    outcome text, -- NULL while the payment is open
    created timestamptz NOT NULL DEFAULT now(),
    due timestamptz NOT NULL DEFAULT now() -- when the job tries it next
);
CREATE INDEX open_payments ON payments (due) WHERE outcome IS NULL;

CREATE TABLE wallets (customer bigint PRIMARY KEY, cents bigint NOT NULL);

-- These begin high, so that you can tell them from the numbers of the card provider.
CREATE SEQUENCE debit_numbers START 1000001;
