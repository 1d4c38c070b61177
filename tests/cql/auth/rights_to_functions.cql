-- Who may make functions of his own, and call them.
CREATE TABLE t (k int PRIMARY KEY, v int);
INSERT INTO t (k, v) VALUES (1, 1);
-- python: return x + 1
CREATE FUNCTION plus_one (x int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return x + 1;';
-- python: return s + x
CREATE FUNCTION step (s int, x int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return s + x;';
CREATE AGGREGATE total (int) SFUNC step STYPE int INITCOND 0;
CREATE ROLE IF NOT EXISTS caller WITH PASSWORD = 'pw' AND LOGIN = true;
GRANT SELECT ON t TO caller;
GRANT MODIFY ON t TO caller;
-- as: caller
SELECT plus_one(v) FROM t;
-- as: caller
SELECT total(v) FROM t;
-- as: caller
INSERT INTO t (k, v) VALUES (2, plus_one(2));
GRANT EXECUTE ON FUNCTION g_rights_to_functions.plus_one(int) TO caller;
-- differs: Cassandra fails
GRANT EXECUTE ON FUNCTION g_rights_to_functions.missing(int) TO caller;
-- as: caller
SELECT plus_one(v) FROM t;
-- as: caller
SELECT total(v) FROM t;
GRANT EXECUTE ON FUNCTION g_rights_to_functions.total(int) TO caller;
-- as: caller
SELECT total(v) FROM t;
GRANT EXECUTE ON FUNCTION g_rights_to_functions.step(int, int) TO caller;
-- as: caller
SELECT total(v) FROM t;
-- unordered
LIST ALL PERMISSIONS OF caller;
SELECT resource FROM system_auth.role_permissions WHERE role = 'caller';
-- as: caller
-- python: return x
CREATE FUNCTION mine (x int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return x;';
-- as: caller
DROP FUNCTION plus_one;
GRANT CREATE ON ALL FUNCTIONS IN KEYSPACE g_rights_to_functions TO caller;
-- as: caller
-- python: return x
CREATE FUNCTION mine (x int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return x;';
-- as: caller
SELECT mine(v) FROM t;
-- as: caller
-- python: return x + 0
CREATE OR REPLACE FUNCTION plus_one (x int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return x + 0;';
-- as: caller
DROP FUNCTION mine;
REVOKE EXECUTE ON FUNCTION g_rights_to_functions.plus_one(int) FROM caller;
-- as: caller
SELECT plus_one(v) FROM t;
GRANT EXECUTE ON ALL FUNCTIONS IN KEYSPACE g_rights_to_functions TO caller;
-- as: caller
SELECT plus_one(v) FROM t;
DROP FUNCTION plus_one;
DROP ROLE caller;
