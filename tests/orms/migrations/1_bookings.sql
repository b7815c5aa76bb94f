CREATE TABLE bookings (
    id bigserial PRIMARY KEY,
    customer bigint NOT NULL,
    idempotency_key uuid NOT NULL,
    cents bigint NOT NULL,
    UNIQUE (customer, idempotency_key)
);
