/* Brings the image's catalog up to the store's, in single-user mode. folder.py runs it before any login. */

#pragma once

#include "postgres.h"

/* Makes the current database's catalog that of a stored one. InvalidOid means the shared catalogs. */
void adopt_catalog(Oid database);

/* Then this process's changes of the catalog came from the store. */
bool adoption_has_run(void);
