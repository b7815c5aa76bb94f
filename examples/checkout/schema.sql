-- The service runs this file at startup if the database has no `orders` table.

CREATE TABLE products (
    id    bigint PRIMARY KEY,
    -- Stripe's limits for a payment in euros.
    cents bigint NOT NULL CHECK (cents BETWEEN 50 AND 99999999),
    stock bigint NOT NULL CHECK (stock >= 0)
);

-- Only checkout.rs may write `state` and `intent`. To cancel an order, set `expires` to now().
CREATE TABLE orders (
    id           bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    customer     bigint NOT NULL,
    product      bigint NOT NULL REFERENCES products,
    cents        bigint NOT NULL,
    expires      timestamptz NOT NULL,
    state        text NOT NULL DEFAULT 'open' CHECK (state IN ('open', 'paid', 'canceled')),
    intent       text UNIQUE,
    -- The intent has a fixed amount, so this check freezes the price once an intent is stored.
    intent_cents bigint CHECK (intent_cents = cents),
    -- When the recovery job last picked the order.
    checked      timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX open_orders ON orders (checked) WHERE state = 'open';

CREATE TABLE shipments (
    id       bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    order_id bigint NOT NULL UNIQUE REFERENCES orders
);

INSERT INTO products VALUES (1, 2500, 100);
