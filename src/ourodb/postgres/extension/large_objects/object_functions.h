/* Replaces PostgreSQL's functions that write large objects. */

#pragma once

#include "postgres.h"

#include "executor/execdesc.h"

void object_functions_init(void);

/* Called before a plan reads its first row. */
void object_functions_prepare_query(QueryDesc *query);

/* Like objects_begin_write, for a function below those of SQL that an extension calls. */
bool objects_begin_library_write(void);

/* Names the functions that an extension's library must call in place of PostgreSQL's. */
void object_functions_list_imports(void (*add)(const char *symbol, pg_funcptr_t replacement));
