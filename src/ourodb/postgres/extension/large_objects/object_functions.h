/* Replaces PostgreSQL's functions that write large objects. */

#pragma once

#include "postgres.h"

#include "executor/execdesc.h"

void object_functions_init(void);

/* Called before a plan reads its first row. */
void object_functions_prepare_query(QueryDesc *query);

/* Stands for be_lo_unlink, which the trigger of the extension lo calls by its symbol. */
Datum object_unlink_function(PG_FUNCTION_ARGS);
