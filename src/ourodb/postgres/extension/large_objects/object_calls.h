/* Replaces PostgreSQL's functions with which an extension writes the catalogs of large objects. */

#pragma once

#include "postgres.h"

/* Names the functions that an extension's library must call in place of PostgreSQL's. */
void object_calls_list_imports(void (*add)(const char *symbol, pg_funcptr_t replacement));
