-- What the store holds: written by a node of the first release, one statement after the other.

-- Every simple type, and what is made of them.
CREATE TYPE name (first text, last text);
CREATE TYPE person (name frozen<name>, age int, tags frozen<set<text>>);
CREATE TABLE kinds (k int PRIMARY KEY, a ascii, bi bigint, bl blob, bo boolean, da date, de decimal, dou double, du duration, f float, i inet, n int, si smallint, t text, ti time, ts timestamp, tu timeuuid, ty tinyint, u uuid, va varint, v vector<float, 3>, tup tuple<int, text>, fl frozen<list<int>>, fs frozen<set<text>>, fm frozen<map<int, text>>, p person, fp frozen<person>);
INSERT INTO kinds (k, a, bi, bl, bo, da, de, dou, du, f, i, n, si, t, ti, ts, tu, ty, u, va) VALUES (1, 'ascii', -9223372036854775808, 0x00ff01, true, '2024-02-29', 123.4500, -0.5, 1mo2d3h, 1.5, '192.168.1.2', 2147483647, -32768, 'zwölf 12', '13:14:15.123456789', '2024-02-29T13:14:15.123Z', 50554d6e-29bb-11e5-b345-feff819cdc9f, -128, 5b6962dd-3f90-4c93-8f61-eabfa4a803e2, 123456789012345678901234567890);
INSERT INTO kinds (k, v, tup, fl, fs, fm, p, fp) VALUES (2, [1.5, -2, 0], (7, 'seven'), [3, 1, 2], {'b', 'a'}, {2: 'two', 1: 'one'}, {name: {first: 'A', last: 'B'}, age: 5}, {name: {first: 'C'}, tags: {'y', 'x'}});
UPDATE kinds SET p.age = 6, p.tags = {'t'} WHERE k = 2;
INSERT INTO kinds (k, t, bl) VALUES (3, '', 0x);

-- Rows under each other, in orders that mix, with static columns and collections.
CREATE TABLE wide (a int, b text, c int, d decimal, e timestamp, s text STATIC, sm map<text, int> STATIC, v int, l list<text>, st set<int>, m map<text, frozen<list<int>>>, PRIMARY KEY ((a, b), c, d, e)) WITH CLUSTERING ORDER BY (c DESC, d ASC, e DESC) AND comment = 'kept' AND gc_grace_seconds = 100000000;
INSERT INTO wide (a, b, c, d, e, s, v) VALUES (1, 'x', 1, 1.0, 1000, 'static', 1) USING TIMESTAMP 1000;
INSERT INTO wide (a, b, c, d, e, v) VALUES (1, 'x', 1, 1.50, 1000, 2) USING TIMESTAMP 2000;
INSERT INTO wide (a, b, c, d, e, v) VALUES (1, 'x', 1, -3, 1000, 3) USING TIMESTAMP 3000;
INSERT INTO wide (a, b, c, d, e, v, l, st, m) VALUES (1, 'x', 2, 0, 5000, 4, ['a', 'b'], {3, 1, 2}, {'one': [1], 'two': [2, 2]});
UPDATE wide SET l = ['first'] + l, st = st - {1}, m['three'] = [3] WHERE a = 1 AND b = 'x' AND c = 2 AND d = 0 AND e = 5000;
UPDATE wide SET sm = {'p': 1, 'q': 2} WHERE a = 1 AND b = 'x';
DELETE sm['p'] FROM wide WHERE a = 1 AND b = 'x';
UPDATE wide SET st = {9} WHERE a = 2 AND b = 'elements alone' AND c = 1 AND d = 1 AND e = 1;
INSERT INTO wide (a, b, s) VALUES (3, 'static alone', 'alone');

-- Deletions of every kind; what is older stays deleted.
INSERT INTO wide (a, b, c, d, e, v) VALUES (4, 'partition', 1, 1, 1, 1) USING TIMESTAMP 1000;
DELETE FROM wide USING TIMESTAMP 5000 WHERE a = 4 AND b = 'partition';
INSERT INTO wide (a, b, c, d, e, v) VALUES (4, 'partition', 2, 1, 1, 2) USING TIMESTAMP 6000;
INSERT INTO wide (a, b, c, d, e, v) VALUES (5, 'range', 10, 1, 1, 10) USING TIMESTAMP 1000;
INSERT INTO wide (a, b, c, d, e, v) VALUES (5, 'range', 20, 1, 1, 20) USING TIMESTAMP 1000;
INSERT INTO wide (a, b, c, d, e, v) VALUES (5, 'range', 30, 1, 1, 30) USING TIMESTAMP 9000;
DELETE FROM wide USING TIMESTAMP 5000 WHERE a = 5 AND b = 'range' AND c > 10 AND c <= 40;
INSERT INTO wide (a, b, c, d, e, v) VALUES (6, 'row', 1, 1, 1, 1) USING TIMESTAMP 1000;
DELETE FROM wide USING TIMESTAMP 5000 WHERE a = 6 AND b = 'row' AND c = 1 AND d = 1 AND e = 1;
INSERT INTO wide (a, b, c, d, e, v) VALUES (7, 'cell', 1, 1, 1, 1) USING TIMESTAMP 1000;
DELETE v FROM wide USING TIMESTAMP 5000 WHERE a = 7 AND b = 'cell' AND c = 1 AND d = 1 AND e = 1;

-- What expires: soon, and in twenty years.
CREATE TABLE expiring (k int PRIMARY KEY, v text, s set<int>) WITH default_time_to_live = 630000000;
INSERT INTO expiring (k, v) VALUES (1, 'twenty years');
INSERT INTO expiring (k, v) VALUES (2, 'gone') USING TTL 1;
UPDATE expiring USING TTL 1 SET s = {1} WHERE k = 3;
UPDATE expiring SET s = s + {2} WHERE k = 3;

-- Counters.
CREATE TABLE counts (p int, c int, s counter STATIC, n counter, PRIMARY KEY (p, c));
UPDATE counts SET n = n + 5 WHERE p = 1 AND c = 1;
UPDATE counts SET n = n - 7 WHERE p = 1 AND c = 1;
UPDATE counts SET s = s + 100 WHERE p = 1;
UPDATE counts SET n = n + 1 WHERE p = 1 AND c = 2;
DELETE n FROM counts WHERE p = 1 AND c = 2;

-- Conditions, and batches.
CREATE TABLE accounts (id text PRIMARY KEY, balance int);
INSERT INTO accounts (id, balance) VALUES ('a', 1) IF NOT EXISTS;
INSERT INTO accounts (id, balance) VALUES ('a', 2) IF NOT EXISTS;
UPDATE accounts SET balance = 10 WHERE id = 'a' IF balance = 1;
BEGIN BATCH
  INSERT INTO accounts (id, balance) VALUES ('b', 20);
  INSERT INTO accounts (id, balance) VALUES ('c', 30);
APPLY BATCH;

-- Columns that were dropped, renamed and added anew; a table that was emptied, one that is gone.
CREATE TABLE altered (k int, c int, x int, y set<int>, PRIMARY KEY (k, c));
INSERT INTO altered (k, c, x, y) VALUES (1, 1, 5, {5});
ALTER TABLE altered DROP x;
ALTER TABLE altered DROP y;
ALTER TABLE altered ADD x int;
ALTER TABLE altered ADD z text;
ALTER TABLE altered RENAME c TO "C";
INSERT INTO altered (k, "C", z) VALUES (1, 2, 'z');
CREATE TABLE emptied (k int PRIMARY KEY);
INSERT INTO emptied (k) VALUES (1);
TRUNCATE emptied;
INSERT INTO emptied (k) VALUES (2);
CREATE TABLE gone (k int PRIMARY KEY);
INSERT INTO gone (k) VALUES (1);
DROP TABLE gone;

-- User types in sets, as keys of maps and in clustering keys.
CREATE TYPE point (x int, y int);
CREATE TABLE shapes (id int, at frozen<point>, seen frozen<list<point>>, corners set<frozen<point>>, names map<frozen<point>, text>, lines set<frozen<tuple<point, point>>>, spots map<frozen<point>, int> STATIC, PRIMARY KEY (id, at, seen)) WITH CLUSTERING ORDER BY (at DESC, seen ASC);
INSERT INTO shapes (id, at, seen, corners, names, lines) VALUES (1, {x: 1, y: 2}, [{x: 1}], {{x: 1, y: 1}, {x: 2}, {y: 2}}, {{x: 1, y: 1}: 'a', {x: 2}: 'b'}, {({x: 1}, {y: 1})});
INSERT INTO shapes (id, at, seen, corners) VALUES (1, {x: 1}, [{x: 1}, {x: 2, y: 2}], {{x: 3}});
INSERT INTO shapes (id, at, seen) VALUES (1, {x: 2, y: -1}, []);
UPDATE shapes SET spots = {{x: 1}: 1, {x: 1, y: 0}: 2} WHERE id = 1;

-- The same, of a type that gained fields meanwhile: the first release couldn't read these rows any more.
CREATE TYPE part (name text);
CREATE TABLE bikes (id int PRIMARY KEY, parts set<frozen<part>>, prices map<frozen<part>, int>, kits set<frozen<list<part>>>);
CREATE TABLE stock (shop int, part frozen<part>, shelf text, count int, labels set<text>, spare map<frozen<part>, int> STATIC, PRIMARY KEY (shop, part, shelf)) WITH CLUSTERING ORDER BY (part DESC, shelf ASC);
INSERT INTO bikes (id, parts, prices, kits) VALUES (1, {{name: 'bell'}, {name: 'lamp'}}, {{name: 'bell'}: 9, {name: 'lamp'}: 20}, {[{name: 'bell'}, {name: 'lamp'}]});
INSERT INTO stock (shop, part, shelf, count, labels) VALUES (1, {name: 'bell'}, 'a', 1, {'x'});
INSERT INTO stock (shop, part, shelf, count) VALUES (1, {name: 'bell'}, 'b', 2);
INSERT INTO stock (shop, part, shelf, count) VALUES (1, {name: 'lamp'}, 'a', 3);
INSERT INTO stock (shop, part, shelf, count) VALUES (1, {name: 'axle'}, 'a', 4) USING TIMESTAMP 1000;
DELETE FROM stock USING TIMESTAMP 2000 WHERE shop = 1 AND part = {name: 'axle'};
UPDATE stock SET spare = {{name: 'bell'}: 1} WHERE shop = 1;
ALTER TYPE part ADD colour text;
ALTER TYPE part ADD weight int;
UPDATE bikes SET parts = parts + {{name: 'bell'}, {name: 'lamp', colour: 'red'}}, prices = prices + {{name: 'bell'}: 8, {name: 'lamp', weight: 5}: 25} WHERE id = 1;
INSERT INTO stock (shop, part, shelf, count, labels) VALUES (1, {name: 'bell'}, 'a', 10, {'y'});
INSERT INTO stock (shop, part, shelf, count, labels) VALUES (1, {name: 'bell', colour: 'red'}, 'a', 11, {'z'});
INSERT INTO stock (shop, part, shelf, count) VALUES (1, {name: 'axle'}, 'a', 5) USING TIMESTAMP 1500;
UPDATE stock SET spare = spare + {{name: 'bell', weight: 1}: 2} WHERE shop = 1;
