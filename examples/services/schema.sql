-- Stands for your own books. The primary key also rejects a retry that comes after the time of `remember`.
CREATE TABLE bookings (
    id text PRIMARY KEY,
    customer bigint NOT NULL,
    cents bigint NOT NULL,
    outcome text NOT NULL
);

CREATE SEQUENCE debit_numbers;
