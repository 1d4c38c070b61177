/* How the store holds the catalog: only what differs from the image of the first initdb (folder.py).
 *
 * A database's keys begin with `database | 0`, and those of the shared catalogs with `0 | 2`. Then follow:
 *
 *   'b' | storage number            the descriptor of a space (descriptors.h)
 *   'e' | relation                  the planner's estimates in pg_class, which PostgreSQL changes in place
 *   'l' | 0                         the Signature of in_catalog.c, while the catalog has large objects
 *   'l' | 1                         01, once the store has them (migration.c)
 *   'p' | index                     01 if the index is to be spread again whenever it is rebuilt
 *   'r' | catalog | primary key     the row as a heap tuple, with its toasted values inside; or ROW_DELETED
 *   's' | storage number            a sequence's last_value and is_called
 *   'v' | as for 'r' | u32          a chunk of a long row (catalog_chunks.h)
 *
 * The key `0 | 3` has the ceiling of the OIDs. The numbers in keys, of sequences and of the ceiling are big-endian.
 * pg_depend and pg_shdepend have no primary key. Their whole row is the key, so equal rows become one.
 */

#pragma once

#include "../base/bytes.h"

#include "access/htup.h"
#include "catalog/pg_class.h"
#include "nodes/pg_list.h"
#include "utils/relcache.h"

typedef enum {
    KEY_DESCRIPTOR = 'b',
    KEY_ESTIMATES = 'e',
    KEY_LARGE_OBJECTS = 'l',
    KEY_SPREAD = 'p',
    KEY_ROW = 'r',
    KEY_SEQUENCE = 's',
    KEY_CHUNK = 'v',
} CatalogKeyKind;

enum {
    ESTIMATES_OFFSET = offsetof(FormData_pg_class, relpages),
    ESTIMATES_BYTES = offsetof(FormData_pg_class, reltoastrelid) - ESTIMATES_OFFSET,
};

StaticAssertDecl(ESTIMATES_BYTES == 16, "this is a stored format");

/* Stands for a deleted row that the image may have. */
#define ROW_DELETED ((Bytes){"-", 1})

/* Returns the space of a database's catalog. InvalidOid means the shared catalogs. */
Bytes catalog_space(Oid database);

/* Returns a key in a catalog's space; for KEY_ROW, the prefix of one catalog's rows. */
Bytes catalog_key(Oid database, CatalogKeyKind kind, Oid number);

/* The catalog of a row's key, or InvalidOid for a key of another kind. */
Oid catalog_of_key(Bytes key);

Bytes catalog_row_key(Oid database, Relation catalog, HeapTuple row);

/* A copy of each local row with a key. Only pg_depend and pg_shdepend may have several. */
List *catalog_rows_at(Relation catalog, Bytes key);

/* Whether the row's key has none of the OIDs that users' objects get. */
bool catalog_row_may_be_in_image(Relation catalog, HeapTuple row);

Bytes catalog_row_encode(Relation catalog, HeapTuple row);

/* Decodes a stored row, or returns NULL for ROW_DELETED. */
HeapTuple catalog_row_decode(Bytes value);

/* The number in a key of this kind, or InvalidOid. */
Oid catalog_number_of_key(Bytes key, CatalogKeyKind kind);

/* Returns the pair with a key among ascending pairs, or NULL. */
Pair *catalog_find_pair(List *pairs, Bytes key);

/* All stored pairs of a database's catalog, in the order of their keys. */
List *catalog_read(Oid database);

/* The key of an object's row in a catalog; or the prefix of its rows, if their keys have further columns. */
Bytes catalog_key_of(Oid database, Oid catalog, Oid object);

/* What the store has as of a moment. The rows of the image are missing, and an absent row is NULL. */
List *catalog_stored_pairs(Bytes prefix, uint64 moment);
List *catalog_stored_rows(Bytes prefix, uint64 moment);
HeapTuple catalog_stored_row(Oid database, Oid catalog, Oid object, uint64 moment);
