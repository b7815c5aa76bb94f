CREATE TABLE accounts (id bigint PRIMARY KEY, cents bigint NOT NULL);

CREATE TABLE debits (
    customer bigint,
    idempotency_key text,
    paid boolean NOT NULL,
    PRIMARY KEY (customer, idempotency_key)
);
