/* Finds the children of many parents in a table that has no index with their whole foreign key at its front, or only a
 * spread one.
 */

#pragma once

#include "../scan/prefetch.h"

/* A foreign key. Its arrays have the constraint's order. */
typedef struct {
    int count;
    const Oid *parent_types;
    const AttrNumber *child_columns;
    const Oid *equalities; /* Each compares a parent's value with a child's. */
} Reference;

/* Whether an index is valid, and its predicate is one that a query for a parent's children may imply. */
bool index_has_all_references(Relation index);

/* `keys` has a Sought for each parent. Returns the keys of their children, at most PAGE_ROWS_MAX, and leaves in the cache
 * what PostgreSQL's query for each parent is likely to read. Returns none if the search would cost more than it saves.
 *
 * It sets `*are_apart` if the parents turn out far apart in a spread index. The next searches then expect the same.
 */
Rows child_search(Relation children, ReadView view, Reference reference, List *keys, bool *are_apart);
