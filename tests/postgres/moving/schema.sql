-- What applications have, in the SQL of PostgreSQL 15.
CREATE ROLE "Shop's clerks";
CREATE ROLE ann LOGIN PASSWORD 'secret' IN ROLE "Shop's clerks";
ALTER ROLE ann SET search_path = "Odd ""one""", public;
CREATE SCHEMA "Odd ""one""" AUTHORIZATION ann;
CREATE SCHEMA extensions;
CREATE EXTENSION citext SCHEMA extensions;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
CREATE FUNCTION noise(seed int) RETURNS text LANGUAGE sql AS $$
--
-- Name: fake; Type: INDEX; Schema: public; Owner: it's
--
SELECT string_agg(md5(seed || '-' || n), '') FROM generate_series(1, 300) n $$;

CREATE TABLE "Odd ""one"""."Größe; 100%" (
    "Kéy's" extensions.citext, n positive, moods mood[], day date, at timestamptz, span interval, real float8,
    bytes bytea, price money, doc json, code char(4), bits bit(3), PRIMARY KEY ("Kéy's", n));
INSERT INTO "Odd ""one"""."Größe; 100%" SELECT E'Ä\t''\\N\n' || n, n, '{sad,NULL}', '2020-02-01', '2020-02-01 10:00Z',
    '-1 day +2 hours', 0.1::float8 + 0.2, '\x005c', 1.5, '{"a":  1}', 'ab', '101' FROM generate_series(1, 5) n;

CREATE TABLE people (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, dropped int, name text UNIQUE, story text,
    loud text GENERATED ALWAYS AS (upper(name)) STORED);
ALTER TABLE people DROP dropped;
INSERT INTO people (name, story) SELECT 'p' || n, noise(n) FROM generate_series(1, 40) n;
ALTER TABLE people ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON people USING (name = current_user);
GRANT SELECT ON people TO "Shop's clerks";
ALTER TABLE people ADD CONSTRAINT newer CHECK (name <> 'p40') NOT VALID;
COMMENT ON CONSTRAINT newer ON people IS 'not for old rows';

CREATE TABLE orders (id serial, year int, person int REFERENCES people ON DELETE CASCADE, PRIMARY KEY (id, year))
    PARTITION BY LIST (year);
CREATE TABLE orders_1 PARTITION OF orders FOR VALUES IN (1);
CREATE TABLE orders_2 (person int, year int NOT NULL, id int NOT NULL);
ALTER TABLE orders ATTACH PARTITION orders_2 FOR VALUES IN (2);
CREATE INDEX ON orders (person);
INSERT INTO orders (year, person) SELECT 1 + n % 2, 10 + n FROM generate_series(1, 10) n;

CREATE TABLE cities (name text PRIMARY KEY, size int);
CREATE TABLE capitals (country text, PRIMARY KEY (name)) INHERITS (cities);
CREATE TABLE streets (city text PRIMARY KEY REFERENCES cities);
INSERT INTO cities VALUES ('Bern', 1);
INSERT INTO capitals VALUES ('Bern', 2, 'CH');
INSERT INTO streets VALUES ('Bern');

CREATE TABLE ranks (place int PRIMARY KEY DEFERRABLE, name text);
CREATE TABLE full_ranks (place int PRIMARY KEY DEFERRABLE, name text);
ALTER TABLE full_ranks REPLICA IDENTITY FULL;
INSERT INTO ranks VALUES (1, 'a'), (2, 'b');
INSERT INTO full_ranks TABLE ranks;
CREATE TABLE keyless (n numeric, doc json, long text);
CREATE TABLE full_keyless (LIKE keyless);
ALTER TABLE full_keyless REPLICA IDENTITY FULL;
INSERT INTO keyless VALUES (1.0, '{}', ''), (1.0, '{}', ''), (1.00, '{}', NULL), (2, NULL, noise(1));
INSERT INTO full_keyless TABLE keyless;
CREATE TABLE by_index (id int PRIMARY KEY, code char(4) NOT NULL UNIQUE);
ALTER TABLE by_index REPLICA IDENTITY USING INDEX by_index_code_key;
INSERT INTO by_index VALUES (1, 'ab');
CREATE UNLOGGED TABLE cache (id int PRIMARY KEY);
CREATE TABLE bare ();
INSERT INTO bare DEFAULT VALUES;

CREATE TABLE audit (id bigserial, what text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO public.audit (what) VALUES (tg_name); RETURN NULL; END';
CREATE TRIGGER ordinary AFTER INSERT OR UPDATE ON people FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER always AFTER INSERT OR UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER replica AFTER INSERT OR UPDATE ON people FOR EACH ROW EXECUTE FUNCTION note();
ALTER TABLE orders ENABLE ALWAYS TRIGGER always;
ALTER TABLE people ENABLE REPLICA TRIGGER replica;

CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM orders;
CREATE MATERIALIZED VIEW doubled AS SELECT a.count + b.count AS count FROM totals a, totals b;
CREATE SEQUENCE falling INCREMENT -3;
SELECT lo_from_bytea(7001, 'first'), lo_from_bytea(7002, 'second');
GRANT SELECT ON LARGE OBJECT 7001 TO ann;

DO $$ BEGIN EXECUTE format(
    'ALTER DATABASE %I SET DateStyle = ''SQL, DMY''; ALTER DATABASE %1$I SET extra_float_digits = -3;
     ALTER DATABASE %1$I SET IntervalStyle = sql_standard; ALTER DATABASE %1$I SET TimeZone = ''Asia/Kolkata'';
     ALTER ROLE ann IN DATABASE %1$I SET work_mem = ''8MB''; REVOKE TEMP ON DATABASE %1$I FROM PUBLIC',
    current_database());
END $$;

CREATE FUNCTION note_ddl() RETURNS event_trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO public.audit (what) VALUES (tg_tag); END';
CREATE EVENT TRIGGER ddl ON ddl_command_end EXECUTE FUNCTION note_ddl();
