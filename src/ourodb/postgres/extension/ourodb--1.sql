-- The catalogs of users keep these names of functions in C, so later releases have to as well.

CREATE FUNCTION split(relation regclass, VARIADIC at "any") RETURNS void
    STRICT LANGUAGE C AS 'MODULE_PATHNAME', 'ourodb_split';
COMMENT ON FUNCTION split IS 'begins a range at each of these values of the first key column';

CREATE FUNCTION place(
    relation regclass, first anycompatible DEFAULT NULL, before anycompatible DEFAULT NULL,
    replicas jsonb DEFAULT NULL, leaders text[] DEFAULT NULL
) RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'ourodb_place';
COMMENT ON FUNCTION place IS 'keeps a table with its indexes, or a part of its keys, in some data centers';

CREATE FUNCTION shards_of(relation regclass)
    RETURNS TABLE (first text, before text, range integer, nodes integer[], replicas jsonb, leader text, is_placed boolean)
    STRICT ROWS 2 LANGUAGE C AS 'MODULE_PATHNAME', 'ourodb_shards_of';

CREATE VIEW shards AS
    SELECT oid::regclass AS relation, shard.* FROM pg_class, shards_of(oid) shard
    WHERE oid >= 16384 AND relkind IN ('r', 'm', 'i') AND relpersistence <> 't';

REVOKE ALL ON FUNCTION split, place FROM PUBLIC;
GRANT USAGE ON SCHEMA ourodb TO PUBLIC;
GRANT SELECT ON shards TO PUBLIC;
