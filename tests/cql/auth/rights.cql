-- Who may do what. Passwords are 'pw'.
CREATE ROLE reader WITH PASSWORD = 'pw' AND LOGIN = true;
CREATE ROLE writer WITH PASSWORD = 'pw' AND LOGIN = true;
CREATE ROLE maker WITH PASSWORD = 'pw' AND LOGIN = true;
CREATE ROLE team;
CREATE TABLE t (k int PRIMARY KEY, v int);
CREATE TABLE u (k int, c int, v counter, PRIMARY KEY (k, c));
INSERT INTO t (k, v) VALUES (1, 1);
-- Without any right
-- as: reader
SELECT * FROM t;
-- as: reader
-- bind: 1
SELECT * FROM t WHERE k = ?;
-- as: reader
INSERT INTO t (k, v) VALUES (2, 2);
-- as: reader
USE g_rights;
-- as: reader
SELECT * FROM nosuch;
-- as: reader
SELECT nosuch FROM t;
-- as: reader
SELECT key FROM system.local;
-- as: reader
SELECT keyspace_name FROM system_schema.keyspaces WHERE keyspace_name = 'g_rights';
-- as: reader
SELECT role FROM system_auth.roles;
-- as: reader
SELECT * FROM system_auth.role_permissions;
-- as: reader
SELECT * FROM system_views.clients;
-- as: reader
SELECT * FROM system_views.settings;
-- as: reader
SELECT * FROM system.compaction_history;
-- as: reader
SELECT * FROM system.peers_v2;
-- as: reader
SELECT * FROM system_traces.sessions;
-- as: reader
SELECT keyspace_name FROM system_virtual_schema.keyspaces WHERE keyspace_name = 'system_views';
-- differs: there are estimates at once
-- as: reader
SELECT * FROM system.size_estimates;
-- as: reader
CREATE KEYSPACE mine WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
-- as: reader
CREATE TABLE mine (k int PRIMARY KEY);
-- as: reader
CREATE TYPE mine (a int);
-- as: reader
ALTER TABLE t ADD w int;
-- as: reader
DROP TABLE t;
-- as: reader
DROP TABLE IF EXISTS nosuch;
-- as: reader
TRUNCATE t;
-- as: reader
DROP KEYSPACE g_rights;
-- as: reader
ALTER KEYSPACE g_rights WITH durable_writes = false;
-- as: reader
CREATE ROLE mine;
-- as: reader
CREATE ROLE reader;
-- as: reader
CREATE ROLE mine WITH SUPERUSER = true;
-- differs: a password may be changed again at once
-- as: reader
ALTER ROLE reader WITH PASSWORD = 'pw';
-- as: reader
ALTER ROLE reader WITH LOGIN = false;
-- as: reader
ALTER ROLE reader WITH SUPERUSER = true;
-- as: reader
ALTER ROLE writer WITH PASSWORD = 'stolen';
-- as: reader
ALTER ROLE writer WITH SUPERUSER = true;
-- as: reader
DROP ROLE writer;
-- as: reader
DROP ROLE cassandra;
-- as: reader
DROP ROLE reader;
-- as: reader
GRANT team TO reader;
-- as: reader
GRANT cassandra TO reader;
-- as: reader
GRANT SELECT ON t TO reader;
-- as: reader
GRANT SELECT ON nosuch TO reader;
-- as: reader
REVOKE SELECT ON t FROM writer;
-- as: reader
LIST ROLES;
-- as: reader
LIST USERS;
-- differs: as in Cassandra 6
-- as: reader
LIST SUPERUSERS;
-- as: reader
LIST ROLES OF writer;
-- as: reader
LIST ALL PERMISSIONS;
-- as: reader
LIST ALL PERMISSIONS OF writer;
-- as: reader
LIST ALL PERMISSIONS OF reader;
-- as: reader
DESCRIBE KEYSPACES;
-- as: reader
CREATE INDEX ON t (v);
-- differs: not there yet
-- as: reader
ADD IDENTITY 'x' TO ROLE 'reader';
-- Grants
GRANT SELECT ON t TO reader;
GRANT SELECT ON t TO reader;
GRANT SELECT ON TABLE t TO nobody;
GRANT SELECT ON nosuch TO reader;
GRANT SELECT ON KEYSPACE nosuch TO reader;
GRANT CREATE ON t TO reader;
GRANT EXECUTE ON t TO reader;
GRANT DESCRIBE ON KEYSPACE g_rights TO reader;
GRANT SELECT ON ROLE team TO reader;
GRANT SELECT, MODIFY ON KEYSPACE g_rights TO writer;
GRANT ALL ON ROLE team TO writer;
GRANT ALL PERMISSIONS ON t TO team;
GRANT EXECUTE ON ALL FUNCTIONS TO reader;
GRANT SELECT ON ALL MBEANS TO reader;
-- as: reader
SELECT * FROM t;
-- as: reader
-- bind: 1
SELECT * FROM t WHERE k = ?;
-- as: reader
INSERT INTO t (k, v) VALUES (2, 2);
-- as: reader
UPDATE t SET v = 3 WHERE k = 1 IF v = 1;
-- as: reader
SELECT * FROM u;
-- as: writer
INSERT INTO t (k, v) VALUES (2, 2);
-- as: writer
UPDATE u SET v = v + 1 WHERE k = 1 AND c = 1;
-- as: writer
BEGIN BATCH
INSERT INTO t (k, v) VALUES (3, 3);
INSERT INTO t (k, v) VALUES (4, 4);
APPLY BATCH;
-- as: reader
BEGIN BATCH
INSERT INTO t (k, v) VALUES (3, 3);
INSERT INTO t (k, v) VALUES (4, 4);
APPLY BATCH;
-- as: writer
TRUNCATE u;
-- as: writer
ALTER TABLE t ADD w int;
-- as: writer
GRANT team TO writer;
-- as: writer
LIST ROLES;
-- as: writer
LIST ALL PERMISSIONS OF writer;
REVOKE SELECT ON KEYSPACE g_rights FROM writer;
-- as: writer
SELECT * FROM t WHERE k = 1;
-- as: writer
UPDATE t SET v = 3 WHERE k = 1 IF v = 1;
-- as: writer
INSERT INTO t (k, v) VALUES (2, 2) IF NOT EXISTS;
-- as: writer
UPDATE t SET v = 3 WHERE k = 1;
-- as: writer
DELETE FROM t WHERE k = 4;
LIST ALL PERMISSIONS ON t;
LIST ALL PERMISSIONS ON t OF reader;
LIST ALL PERMISSIONS ON t OF reader NORECURSIVE;
LIST SELECT ON KEYSPACE g_rights;
LIST ALL PERMISSIONS OF nobody;
LIST ALL PERMISSIONS ON nosuch;
LIST ALL PERMISSIONS ON ROLE team;
SELECT * FROM system_auth.role_permissions WHERE role = 'reader';
-- as: reader
GRANT SELECT ON t TO writer;
GRANT AUTHORIZE ON t TO reader;
-- as: reader
GRANT SELECT ON t TO writer;
-- as: reader
GRANT MODIFY ON t TO writer;
-- differs: the first right that is missing is named in the order of lists
-- as: reader
GRANT ALL ON t TO writer;
-- What somebody makes is his.
GRANT CREATE ON ALL KEYSPACES TO maker;
-- as: maker
CREATE KEYSPACE g_mine WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
-- as: maker
CREATE TABLE g_mine.t (k int PRIMARY KEY);
-- as: maker
INSERT INTO g_mine.t (k) VALUES (1);
-- as: maker
LIST ALL PERMISSIONS OF maker;
GRANT CREATE ON ALL ROLES TO maker;
-- as: maker
CREATE ROLE made;
-- as: maker
DROP ROLE made;
-- as: maker
DROP KEYSPACE g_mine;
-- as: maker
LIST ALL PERMISSIONS OF maker;
-- Rights of a table go with it.
DROP TABLE t;
LIST ALL PERMISSIONS OF reader;
LIST ALL PERMISSIONS OF team;
REVOKE ALL ON ALL KEYSPACES FROM maker;
REVOKE ALL ON KEYSPACE g_rights FROM reader;
REVOKE SELECT ON KEYSPACE g_rights FROM nobody;
-- as: writer
SELECT * FROM u;
DROP ROLE reader;
LIST ALL PERMISSIONS;
DROP ROLE writer;
DROP ROLE maker;
DROP ROLE team;
LIST ALL PERMISSIONS OF cassandra;
