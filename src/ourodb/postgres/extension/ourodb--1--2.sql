CREATE FUNCTION spread(relation regclass) RETURNS void
    STRICT LANGUAGE C AS 'MODULE_PATHNAME', 'ourodb_spread';
COMMENT ON FUNCTION spread IS 'rewrites a table or an index so that rising keys go to 16 buckets';

CREATE FUNCTION unspread(relation regclass) RETURNS void
    STRICT LANGUAGE C AS 'MODULE_PATHNAME', 'ourodb_unspread';
COMMENT ON FUNCTION unspread IS 'rewrites a spread table or index in the order of its keys';

REVOKE ALL ON FUNCTION spread, unspread FROM PUBLIC;
