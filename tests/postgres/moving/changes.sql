UPDATE "Odd ""one"""."Größe; 100%" SET day = day + 1, real = real / 3 WHERE n < 3;
UPDATE "Odd ""one"""."Größe; 100%" SET "Kéy's" = 'new' WHERE n = 3;
UPDATE "Odd ""one"""."Größe; 100%" SET "Kéy's" = 'NEW' WHERE n = 3;
DELETE FROM "Odd ""one"""."Größe; 100%" WHERE n = 4;

-- Unique values swap, and a key changes and is taken again. The long values stay untouched.
UPDATE people SET name = 'between' WHERE id = 1;
UPDATE people SET name = 'p1' WHERE id = 2;
UPDATE people SET name = 'p2' WHERE id = 1;
UPDATE people SET id = DEFAULT WHERE id = 3;
INSERT INTO people (id, name, story) OVERRIDING SYSTEM VALUE VALUES (3, 'again', noise(99));
UPDATE people SET name = 'once more' WHERE id = 3;
DELETE FROM people WHERE id = 11;

UPDATE orders SET year = 3 - year WHERE id < 5;
INSERT INTO orders (year, person) VALUES (1, 20), (2, 20);
UPDATE cities SET size = size + 1;
TRUNCATE ONLY cities CASCADE;
INSERT INTO cities VALUES ('Basel', 3);

UPDATE ranks SET place = 3 - place;
UPDATE full_ranks SET place = 3 - place;
UPDATE keyless SET n = 3 WHERE n = 2;
UPDATE full_keyless SET n = 3 WHERE n = 2;
DELETE FROM full_keyless WHERE ctid = (SELECT ctid FROM full_keyless WHERE long = '' LIMIT 1);
UPDATE by_index SET id = 2;
INSERT INTO cache VALUES (1);
INSERT INTO bare DEFAULT VALUES;

REFRESH MATERIALIZED VIEW totals;
REFRESH MATERIALIZED VIEW doubled;
SELECT nextval('falling'), lo_put(7001, 0, 'F'), lo_unlink(7002), lo_from_bytea(7003, 'third');
