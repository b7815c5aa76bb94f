CREATE TABLE accounts (id bigint PRIMARY KEY, cents bigint NOT NULL);

CREATE TABLE debits (
    customer bigint,
    idempotency_key text,
    PRIMARY KEY (customer, idempotency_key)
);
