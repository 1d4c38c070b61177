/* The entries of a GiST index of cells, by the distance of their boxes. */

#pragma once

#include "cell_query.h"
#include "cursor.h"

/* Begins a search in the current memory context. The executor sorts the rows by their exact distances. */
EntrySource *nearest_search_begin(const CellQuery *query, const ScanKeyData *order, ReadView view);
