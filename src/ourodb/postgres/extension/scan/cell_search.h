/* The entries of a GiST index of cells that may meet some conditions, in no particular order. */

#pragma once

#include "cell_query.h"
#include "cursor.h"

/* Begins a search in the current memory context. */
EntrySource *cell_search_begin(const CellQuery *query, ReadView view);
