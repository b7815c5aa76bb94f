-- Stands for your own books. The primary key also rejects a retry that comes after the time of `remember`.
CREATE TABLE bookings (
    id text PRIMARY KEY,
    customer bigint NOT NULL,
    cents bigint NOT NULL,
    outcome text NOT NULL
);

-- These begin high, so that you can tell them from the numbers of the card provider.
CREATE SEQUENCE debit_numbers START 1000001;
