CREATE TABLE bookings (id bigserial PRIMARY KEY, customer bigint NOT NULL, cents bigint NOT NULL);
