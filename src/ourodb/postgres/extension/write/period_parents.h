/* Finds the rows on the other side of a foreign key with a PERIOD, for many keys at once. */

#pragma once

#include "../scan/prefetch.h"

/* A GiST index on just the columns of such a foreign key. The arrays have the index's order. */
typedef struct {
    Oid index;
    const Oid *types;
    const Oid *operators; /* The constraint's: equalities, and the overlap for the period. */
} PeriodIndex;

/* `keys` has Soughts in the index's order, and with its types. Brings the rows that overlap them into the cache, with the
 * entries that PostgreSQL's query for each key will read. Returns the count of these rows, and stops at BATCH_CLAIMS_MAX.
 * If the index is the parents' key, `parents` may be given, and gets the keys of just those rows that do overlap.
 */
int period_rows_fetch(Relation table, ReadView view, PeriodIndex index, List *keys, Rows *parents);
