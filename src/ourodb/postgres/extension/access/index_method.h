/* The index access methods: the callbacks through which PostgreSQL builds, fills and searches an index. */

#pragma once

#include "postgres.h"

#include "fmgr.h"

/* Calls the handler of an extension's index method, and keeps its callbacks away from stored tables. */
Datum index_method_wrap(PGFunction handler, FunctionCallInfo fcinfo);

/* Replaces the built-in handlers, and the functions that maintain GIN and BRIN indexes. */
void index_method_init(void);
