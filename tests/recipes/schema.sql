-- One row for each booked payment. Its primary key also rejects a retry that comes after the time of `remember`.
CREATE TABLE bookings (
    id text PRIMARY KEY,
    customer bigint NOT NULL,
    cents bigint NOT NULL,
    receipt text NOT NULL
);

-- One row for each payment that may have reached the card provider. Keep it for as long as a client can retry.
CREATE TABLE attempts (
    id text PRIMARY KEY,
    request text NOT NULL,
    began timestamptz NOT NULL DEFAULT now(),
    -- Only for a provider that does not detect repeats. The one call that writes it may charge.
    charge_began timestamptz
);

-- These payments are running, or may have a charge without a booking. Look up the old ones at the provider.
CREATE VIEW open_attempts AS
    SELECT * FROM attempts WHERE NOT EXISTS (SELECT FROM bookings WHERE bookings.id = attempts.id);
