/* Finds the approximate nearest neighbours in an hnsw or ivfflat index. */

#pragma once

#include "cursor.h"

#include "access/genam.h"

/* Starts a cursor over the rows of an index scan, in the order of their distance. */
void vector_search_start(Cursor *cursor, ReadView view, IndexScanDesc scan);
