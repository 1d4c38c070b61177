-- Each line is a transaction that costs PostgreSQL the same at any size. They run in this order.
-- Behind an exception stand the words with which the manual admits it.

-- Queries
SELECT * FROM orders WHERE id = 7
SELECT * FROM orders WHERE id IN (3, 500, 900)
SELECT * FROM orders WHERE id = 5 OR code = 'C77'
SELECT * FROM orders WHERE id BETWEEN 100 AND 120
SELECT * FROM orders LIMIT 10
SELECT * FROM orders ORDER BY id DESC LIMIT 10 OFFSET 20
SELECT * FROM orders WHERE region = 1 ORDER BY id DESC LIMIT 10
SELECT * FROM orders WHERE (placed, id) > ('2025-01-01 05:00', 300) ORDER BY placed, id LIMIT 10
SELECT * FROM orders WHERE (region, total) < (1, 100) ORDER BY region DESC, total DESC LIMIT 10
SELECT * FROM orders WHERE customer = 9 ORDER BY placed DESC LIMIT 3
SELECT * FROM orders WHERE region IN (0, 2) AND total < 30
SELECT * FROM orders WHERE region IN (0, 2) ORDER BY region, total LIMIT 5
SELECT * FROM orders WHERE placed < timestamptz '2025-01-01 00:20+00'
SELECT * FROM orders WHERE placed < date '2025-01-01'
SELECT * FROM orders WHERE placed < timestamptz '2025-01-01 03:00+00' ORDER BY placed DESC LIMIT 5
SELECT * FROM orders WHERE shipped < timestamp '2025-01-20'
SELECT * FROM orders WHERE shipped IS NULL
SELECT * FROM orders ORDER BY shipped, total LIMIT 5
SELECT * FROM orders WHERE stage < 'sent'
SELECT * FROM orders ORDER BY stage LIMIT 5
SELECT count(*) FROM orders WHERE stage = 'new'
SELECT min(id), max(id), max(placed), max(shipped) FROM orders
SELECT max(total) FROM orders WHERE region = 1
SELECT EXISTS (SELECT FROM orders WHERE region = 2)
SELECT DISTINCT ON (customer) * FROM orders ORDER BY customer, placed DESC LIMIT 5
SELECT * FROM (SELECT id, row_number() OVER (ORDER BY id) n FROM orders) o WHERE n <= 5
SELECT * FROM customers WHERE lower(email) = 'user7@example.com'
SELECT * FROM customers WHERE name LIKE 'c4ca%'
SELECT * FROM customers WHERE starts_with(email, 'user77@')
SELECT * FROM customers ORDER BY name COLLATE "en-x-icu", id LIMIT 10
SELECT * FROM customers WHERE name COLLATE "en-x-icu" > 'c' ORDER BY name COLLATE "en-x-icu" LIMIT 10
SELECT * FROM customers WHERE login = 'LOGIN7'
SELECT * FROM customers ORDER BY login LIMIT 10
SELECT * FROM customers WHERE address << '10.0.0.16/28'
SELECT * FROM customers WHERE token = md5('7')::uuid
SELECT * FROM customers c JOIN orders o ON customer = c.id JOIN items ON order_id = o.id WHERE email = 'user7@example.com'
SELECT * FROM orders o LEFT JOIN customers c ON c.id = customer ORDER BY placed DESC LIMIT 10
SELECT * FROM orders JOIN items ON order_id = id ORDER BY id LIMIT 10
SELECT * FROM customers c, LATERAL (SELECT * FROM orders WHERE customer = c.id ORDER BY placed DESC LIMIT 1) o WHERE c.id < 6
SELECT * FROM generate_series(0, 2) r, LATERAL (SELECT * FROM orders WHERE region = r ORDER BY total DESC LIMIT 2) o
SELECT * FROM orders WHERE id < 9 AND NOT EXISTS (SELECT FROM items WHERE order_id = id)
SELECT r FROM generate_series(0, 3) r WHERE EXISTS (SELECT FROM orders WHERE region = r)
WITH RECURSIVE up AS (SELECT 900 id UNION SELECT referrer FROM customers JOIN up USING (id)) TABLE up
WITH RECURSIVE r (n) AS (SELECT -1 UNION SELECT (SELECT min(region) FROM orders WHERE region > n) FROM r) TABLE r
SELECT * FROM documents WHERE body @> '{"ref": 7}'
SELECT * FROM documents WHERE tags @> '{common, tag900}'
SELECT * FROM documents WHERE to_tsvector('english', title) @@ to_tsquery('walr:*')
SELECT * FROM documents WHERE title ILIKE '%alru%'
SELECT * FROM events WHERE id = 7
SELECT * FROM events ORDER BY id DESC LIMIT 10
SELECT * FROM readings WHERE during @> 500
SELECT * FROM readings WHERE place <@ box '(2, 2), (5, 5)'
SELECT * FROM readings ORDER BY place <-> point '(5, 5)' LIMIT 5
SELECT * FROM orders TABLESAMPLE SYSTEM ((SELECT 2e4 / max(id) FROM orders))
SELECT * FROM orders TABLESAMPLE SYSTEM ((SELECT 2e4 / max(id) FROM orders)) REPEATABLE (1)  -- `TABLESAMPLE` with `REPEATABLE`
SELECT * FROM orders WHERE total = 150
SELECT customer, sum(total) FROM orders GROUP BY customer ORDER BY customer LIMIT 5
SELECT * FROM readings WHERE taken BETWEEN 500 AND 510
SELECT * FROM readings WHERE during @> 500
SELECT * FROM orders TABLESAMPLE system_rows (10)
DECLARE c CURSOR FOR SELECT * FROM orders ORDER BY id; FETCH 10 FROM c; FETCH BACKWARD 3 FROM c
DO $$DECLARE o orders; BEGIN SELECT * INTO o FROM orders WHERE region = 1; END$$
DO $$DECLARE o orders; BEGIN FOR o IN SELECT * FROM orders LOOP EXIT; END LOOP; END$$
SET LOCAL plan_cache_mode = force_generic_plan; PREPARE page AS SELECT * FROM orders WHERE id > $1 ORDER BY id LIMIT $2; EXECUTE page (50, 5)
EXPLAIN SELECT * FROM orders JOIN items ON order_id = id WHERE placed > '2030-01-01'

-- Monitoring
SELECT * FROM pg_stat_user_tables JOIN pg_stat_user_indexes USING (relid)
SELECT * FROM pg_statio_user_tables, pg_stat_database
SELECT * FROM pg_stat_activity LEFT JOIN pg_locks USING (pid)
SELECT pg_database_size(current_database())
SELECT relname, reltuples, pg_total_relation_size(oid), age(relfrozenxid) FROM pg_class WHERE relkind = 'r'
SELECT pg_relation_size(indexrelid) FROM pg_stat_user_indexes
SELECT * FROM pg_sequences, pg_stats WHERE tablename = 'orders'
VACUUM orders

-- Writes
INSERT INTO orders (customer, note) VALUES (3, '') RETURNING id
INSERT INTO customers (id, email) VALUES (0, 'user7@example.com') ON CONFLICT (email) DO UPDATE SET name = 'Ann'
INSERT INTO items SELECT id, 5 FROM orders WHERE customer = 3 ON CONFLICT DO NOTHING
INSERT INTO readings VALUES (0, 0, '[-5, -1)')
SELECT pg_database_size(current_database()) AS after_writes
COPY items (order_id, line) FROM PROGRAM 'seq -f 9,%g 10 99' (FORMAT csv)
UPDATE orders SET total = total + 1 WHERE customer = 11
UPDATE orders SET total = v.total FROM (VALUES (5, 1), (6, 2)) v (id, total) WHERE orders.id = v.id
UPDATE orders SET stage = 'paid' WHERE id = (SELECT id FROM orders WHERE stage = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)
SELECT * FROM orders WHERE region = 1 ORDER BY id LIMIT 3 FOR UPDATE
UPDATE customers SET id = -12 WHERE id = 12
UPDATE events SET year = 2025 WHERE id = 8
UPDATE documents SET tags = '{common, other}', title = 'a seal' WHERE id = 3
MERGE INTO items USING (VALUES (4, 1), (4, 7)) v (o, l) ON (order_id, line) = (o, l) WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (o, l)
DELETE FROM customers WHERE id = 20
DELETE FROM documents WHERE id IN (SELECT id FROM documents ORDER BY id LIMIT 5)
DELETE FROM readings WHERE ctid IN (SELECT ctid FROM readings LIMIT 5)
DELETE FROM readings WHERE ctid = ANY (ARRAY(SELECT ctid FROM readings LIMIT 5))
DECLARE c CURSOR FOR SELECT * FROM items FOR UPDATE; FETCH c; UPDATE items SET amount = 0 WHERE CURRENT OF c
SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; UPDATE items SET amount = (SELECT max(id) FROM orders) WHERE order_id = 1
SELECT setval(pg_get_serial_sequence('orders', 'id'), max(id)) FROM orders

-- Migrations
ALTER TABLE orders ADD gift bool NOT NULL DEFAULT false, ADD seen timestamptz DEFAULT now()
ALTER TABLE orders ADD payer int REFERENCES customers
ALTER TABLE orders ADD doubled bigint GENERATED ALWAYS AS (id * 2) VIRTUAL
ALTER TABLE orders DROP shipped, ALTER gift DROP DEFAULT, ALTER gift DROP NOT NULL
ALTER TABLE orders ALTER note SET NOT NULL
ALTER TABLE orders ALTER code TYPE varchar(40), ALTER total TYPE numeric(14, 2)
ALTER TABLE customers ALTER name TYPE label
ALTER TABLE orders ALTER code TYPE text
ALTER TABLE items ALTER line TYPE int
ALTER TABLE orders ADD CHECK (total >= 0) NOT VALID
ALTER TABLE documents ADD FOREIGN KEY (id) REFERENCES customers NOT VALID
ALTER TABLE orders ADD UNIQUE USING INDEX by_code
ALTER TABLE readings ADD PRIMARY KEY USING INDEX by_reading
ALTER TABLE documents DROP CONSTRAINT documents_pkey, ADD PRIMARY KEY USING INDEX by_wide_id
ALTER TABLE documents DROP id
ALTER TABLE items DROP CONSTRAINT items_pkey
ALTER TABLE orders SET (fillfactor = 80), ALTER note SET STATISTICS 50
ALTER TABLE orders ALTER note SET STORAGE EXTERNAL, REPLICA IDENTITY FULL
ALTER TABLE customers ALTER id ADD GENERATED BY DEFAULT AS IDENTITY
ALTER TABLE orders RENAME note TO remark; ALTER TABLE documents RENAME TO papers
ALTER INDEX by_time RENAME TO by_placing
ALTER TYPE stage ADD VALUE 'packed' BEFORE 'sent'
CREATE TABLE refunds (LIKE orders INCLUDING ALL, FOREIGN KEY (id) REFERENCES orders)
CREATE MATERIALIZED VIEW totals AS SELECT customer, sum(total) FROM orders GROUP BY 1 WITH NO DATA
CREATE STATISTICS ON customer, region FROM orders; COMMENT ON TABLE orders IS 'All orders'
CREATE TRIGGER quiet BEFORE UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()
ALTER TABLE orders ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON orders USING (region = 1)
GRANT SELECT ON ALL TABLES IN SCHEMA public TO PUBLIC
CREATE PUBLICATION sales FOR TABLE orders
CREATE TABLE events_2026 PARTITION OF events FOR VALUES FROM (2026) TO (2027)
ALTER TABLE events DETACH PARTITION events_2024 CONCURRENTLY
ALTER TABLE events ATTACH PARTITION events_2024 FOR VALUES FROM (2024) TO (2025)
CREATE INDEX ON ONLY events (note)
DROP INDEX CONCURRENTLY by_region
CREATE SCHEMA archive; ALTER TABLE papers SET SCHEMA archive
TRUNCATE items
DROP TABLE events_2024
