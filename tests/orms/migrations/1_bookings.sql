CREATE TABLE bookings (id bigserial PRIMARY KEY, payment bigint NOT NULL);
