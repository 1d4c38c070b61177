-- What clients are told of the rows in rows.cql, whichever version opens the store.

SELECT * FROM kinds;
SELECT k, p.name.first, fp.tags FROM kinds;
SELECT * FROM wide;
SELECT writetime(v), v FROM wide WHERE a = 1 AND b = 'x' AND c = 1;
SELECT v FROM wide WHERE a = 1 AND b = 'x' AND c = 1 AND d < 1.5 ORDER BY c ASC, d DESC, e ASC;
SELECT v FROM wide WHERE a = 1 AND b = 'x' AND c = 1 AND d = 1.5 AND e = 1000;

-- Deletions go on to hold.
INSERT INTO wide (a, b, c, d, e, v) VALUES (4, 'partition', 3, 1, 1, 13) USING TIMESTAMP 4000;
INSERT INTO wide (a, b, c, d, e, v) VALUES (5, 'range', 40, 1, 1, 13) USING TIMESTAMP 4000;
INSERT INTO wide (a, b, c, d, e, v) VALUES (5, 'range', 41, 1, 1, 41) USING TIMESTAMP 4000;
INSERT INTO wide (a, b, c, d, e, v) VALUES (6, 'row', 1, 1, 1, 13) USING TIMESTAMP 4000;
UPDATE wide USING TIMESTAMP 4000 SET v = 13 WHERE a = 7 AND b = 'cell' AND c = 1 AND d = 1 AND e = 1;
SELECT * FROM wide;

SELECT * FROM expiring;
-- mask: (system.)?ttl(.*)
SELECT ttl(v) FROM expiring WHERE k = 1;
SELECT * FROM counts;
UPDATE counts SET n = n + 3, s = s + 1 WHERE p = 1 AND c = 1;
SELECT * FROM counts;
SELECT * FROM accounts;
UPDATE accounts SET balance = 11 WHERE id = 'a' IF balance = 10;
SELECT * FROM altered;
SELECT * FROM emptied;
SELECT * FROM gone;

SELECT * FROM shapes;
SELECT seen FROM shapes WHERE id = 1 AND at = {x: 1};
SELECT seen FROM shapes WHERE id = 1 AND at > {x: 1};
UPDATE shapes SET corners = corners - {{x: 2}}, names[{x: 2}] = 'c' WHERE id = 1 AND at = {x: 1, y: 2} AND seen = [{x: 1}];
ALTER TYPE point ADD z int;
INSERT INTO shapes (id, at, seen) VALUES (1, {x: 1, z: 1}, [{x: 1}]);
SELECT * FROM shapes;
DELETE FROM shapes WHERE id = 1 AND at = {x: 1};
SELECT at, seen FROM shapes;

SELECT * FROM bikes;
SELECT * FROM stock;
SELECT count FROM stock WHERE shop = 1 AND part = {name: 'bell'} AND shelf = 'b';
UPDATE bikes SET parts = parts - {{name: 'bell'}}, prices[{name: 'lamp'}] = 21 WHERE id = 1;
DELETE FROM stock WHERE shop = 1 AND part = {name: 'bell'};
SELECT * FROM bikes;
SELECT * FROM stock;
