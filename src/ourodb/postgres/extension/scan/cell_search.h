/* The entries of a GiST index of cells that may meet some conditions, in no particular order. */

#pragma once

#include "cell_query.h"
#include "cursor.h"

/* Begins a search in the current memory context. */
EntrySource *cell_search_begin(const CellQuery *query, ReadView view);

/* A set of the levels that have cells, with a bit for each. */
typedef uint64 Levels;

static inline Levels levels_of_group(Bytes group) {
    int level = cells_level_of(group);
    return level < LEVEL_OUTSIDE ? UINT64CONST(1) << (level - LEVEL_POINTS) : 0;
}

/* Returns ascending spans with all entries that a query admits. They have only the covering of each of these levels, and
 * all of any other level.
 */
List *cell_search_spans(const CellQuery *query, Levels levels);
