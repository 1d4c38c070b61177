/* Finds the catalog rows that the transaction has changed, when it is about to commit. */

#pragma once

#include "../base/bytes.h"

#include "nodes/pg_list.h"
#include "utils/relcache.h"

/* Copies of heap tuples. An updated row is in both lists. A removed page of a large object has only its key. */
typedef struct {
    List *removed;
    List *added;
} CatalogChanges;

/* The OIDs of the catalogs in which the transaction has inserted, updated or deleted. */
List *changed_catalogs(void);

CatalogChanges changed_rows(Relation catalog);

/* The OIDs of the users' relations whose row of pg_class the transaction may have changed, also in place. */
List *changed_relations(void);

/* The transaction's invalidation messages that hold on any server, apart from those for changed_relations. */
Bytes changed_caches(void);

/* Whether a catalog's rows can change what a statement means, as statistics and large objects can't. */
bool catalog_has_definitions(Oid catalog);
