-- Objects of most kinds, with rows in the order of their keys.
CREATE EXTENSION hstore;
CREATE SCHEMA shop;
CREATE TYPE shop.mood AS ENUM ('sad', 'glad');
ALTER TYPE shop.mood ADD VALUE 'calm' BEFORE 'glad';
CREATE TYPE shop.place AS (street text, number int);
CREATE TYPE shop.weights AS RANGE (subtype = float8);
CREATE DOMAIN shop.price AS numeric(10, 2) NOT NULL CHECK (VALUE >= 0);
CREATE COLLATION shop.bytes FROM "C";

CREATE TABLE shop.customers (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    email text COLLATE shop.bytes UNIQUE,
    gone int,
    mood shop.mood,
    home shop.place,
    tags hstore
);
CREATE TABLE shop.orders (
    id bigserial PRIMARY KEY,
    customer int REFERENCES shop.customers ON DELETE CASCADE,
    price shop.price,
    tax numeric GENERATED ALWAYS AS (price / 5) STORED,
    details jsonb
);
INSERT INTO shop.customers (email, mood, home, tags)
    SELECT 'c' || n || '@example.org', 'calm', ('Ölweg', n)::shop.place, hstore('n', n::text) FROM generate_series(1, 50) n;
INSERT INTO shop.orders (customer, price, details)
    SELECT n % 50 + 1, n, jsonb_build_object('n', n) FROM generate_series(1, 500) n;
ALTER TABLE shop.customers DROP gone, ADD since date DEFAULT '2020-02-02';
ALTER TABLE shop.orders ALTER customer TYPE bigint;
CREATE INDEX ON shop.customers (lower(email)) WHERE mood <> 'sad';
CREATE INDEX ON shop.orders (customer, price DESC);
CREATE INDEX ON shop.orders USING gin (details);
CREATE STATISTICS shop.prices ON customer, price FROM shop.orders;
CREATE SEQUENCE shop.countdown INCREMENT -3 START -10 CACHE 5;

CREATE TABLE shop.events (day int PRIMARY KEY, what text) PARTITION BY RANGE (day);
CREATE TABLE shop.early PARTITION OF shop.events FOR VALUES FROM (0) TO (10);
CREATE TABLE shop.late PARTITION OF shop.events DEFAULT;
INSERT INTO shop.events VALUES (1, E'a\tb'), (20, NULL);
CREATE TABLE shop.named (name text);
CREATE TABLE shop.dated (day date);
CREATE TABLE shop.notes (body bytea) INHERITS (shop.dated, shop.named);
INSERT INTO shop.notes VALUES ('2021-01-01', 'first', '\x00ff');
CREATE UNLOGGED TABLE shop.sessions (id serial PRIMARY KEY);
INSERT INTO shop.sessions DEFAULT VALUES;

CREATE VIEW shop.glad AS SELECT id FROM shop.customers WHERE mood = 'glad';
CREATE MATERIALIZED VIEW shop.total AS SELECT sum(price) FROM shop.orders;
CREATE FUNCTION shop.keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER keep BEFORE UPDATE ON shop.orders FOR EACH ROW EXECUTE FUNCTION shop.keep();
CREATE RULE never AS ON DELETE TO shop.notes DO INSTEAD NOTHING;
CREATE AGGREGATE shop.product (numeric) (sfunc = numeric_mul, stype = numeric);
CREATE OPERATOR shop.=== (function = int4eq, leftarg = int, rightarg = int);
CREATE TEXT SEARCH CONFIGURATION shop.words (COPY = english);
ALTER TABLE shop.orders ENABLE ROW LEVEL SECURITY;
CREATE POLICY cheap ON shop.orders USING (price < 10);
GRANT SELECT (id) ON shop.customers TO PUBLIC;
ALTER DEFAULT PRIVILEGES IN SCHEMA shop GRANT SELECT ON TABLES TO pg_monitor;
CREATE PUBLICATION news FOR TABLE shop.orders (price) WHERE (customer > 1) WITH (publish = 'insert');
SELECT lo_from_bytea(7, 'small'), lo_from_bytea(4000000000, repeat('large', 2000)::bytea);
GRANT SELECT ON LARGE OBJECT 7 TO pg_monitor;

-- A value that PostgreSQL toasts.
SELECT format('COMMENT ON TABLE shop.orders IS %L', string_agg(md5(n::text), '')) FROM generate_series(1, 2000) n \gexec
