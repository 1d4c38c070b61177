-- Rights hold through what hangs on a table.
CREATE TABLE t (k int PRIMARY KEY, v int);
CREATE TABLE other (k int PRIMARY KEY, v int);
INSERT INTO t (k, v) VALUES (1, 1);
CREATE INDEX by_v ON t (v);
-- unwarned
CREATE MATERIALIZED VIEW view_of_t AS SELECT * FROM t WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k);
CREATE ROLE IF NOT EXISTS looker WITH PASSWORD = 'pw' AND LOGIN = true;
GRANT SELECT ON other TO looker;
-- as: looker
SELECT k FROM t WHERE v = 1;
-- as: looker
SELECT k FROM view_of_t WHERE v = 1;
-- as: looker
DROP INDEX by_v;
-- as: looker
DROP MATERIALIZED VIEW view_of_t;
-- as: looker
CREATE INDEX ON t (v);
-- as: looker
CREATE MATERIALIZED VIEW another AS SELECT * FROM t WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k);
GRANT SELECT ON t TO looker;
-- as: looker
SELECT k FROM t WHERE v = 1;
-- as: looker
SELECT k FROM view_of_t WHERE v = 1;
-- as: looker
ALTER MATERIALIZED VIEW view_of_t WITH comment = 'a';
REVOKE SELECT ON t FROM looker;
-- as: looker
SELECT k FROM view_of_t WHERE v = 1;
-- as: looker
SELECT k FROM t WHERE v = 1;
GRANT ALTER ON t TO looker;
-- as: looker
DROP INDEX by_v;
-- as: looker
DROP MATERIALIZED VIEW view_of_t;
DROP ROLE looker;
