/* A table's *definition*: what test_decoding and wal2json print of it. The writer of a change stores it along, since a
 * reader has no catalog of the past. It is a stored format, in the manner of records.h:
 *
 *   definition  schema | name | u8 its TableFlags | for a partition, its root's schema and name |
 *               its columns, without the dropped ones
 *   column      u16 position in the table's rows | u8 its ColumnFlags | name | default, or nothing | type,
 *               and for a domain its base type
 *   type        u32 OID | schema, or nothing for pg_catalog | its name in SQL | that with its modifier, or nothing if it
 *               is the same | its name in pg_type
 */

#pragma once

#include "records.h"

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"
#include "utils/relcache.h"

typedef enum { TABLE_HAS_FULL_IDENTITY = 1, TABLE_HAS_ROOT = 2 } TableFlags;

typedef enum {
    COLUMN_IN_IDENTITY = 1,
    COLUMN_IN_PRIMARY_KEY = 2,
    COLUMN_NOT_NULL = 4,
    COLUMN_OF_DOMAIN = 8
} ColumnFlags;

typedef struct {
    Oid oid;
    const char *name;          /* character varying */
    const char *modified_name; /* character varying(9) */
    const char *catalog_name;  /* varchar */
} DefinedType;

typedef struct {
    int position;
    int flags; /* With the identity FULL, all columns are in it. */
    const char *name;
    const char *default_text; /* NULL without a default. */
    DefinedType type;
    DefinedType base_type; /* The same, unless the type is a domain. */
} DefinedColumn;

typedef struct {
    const char *schema;
    const char *name;
} TableName;

typedef struct {
    const char *schema;
    const char *name;
    TableName root; /* Of a partition's tree; else nulls. */
    bool has_identity;
    bool has_primary_key;
    List *columns;
} Definition;

StringInfo definition_write(Relation table);

/* The result points into `stored`. As in PostgreSQL, a type's name omits a schema of the reader's `search_path`. */
Definition definition_read(Bytes stored, List *search_path);
