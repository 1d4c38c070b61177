/* Leads other extensions' direct calls of nextval, setval, NOTIFY and the functions of large objects to our versions. */

#pragma once

#include "postgres.h"

#include "access/htup.h"
#include "fmgr.h"

void library_imports_init(void);
/* Whether the library of a function in C, given its row of pg_proc, is a client of PostgreSQL, as that of dblink is. */
bool library_uses_libpq(HeapTuple function);
