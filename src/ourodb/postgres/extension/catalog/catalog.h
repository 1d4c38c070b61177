/* What tables and transactions need of the catalog. */

#pragma once

#include "postgres.h"

/* Checks the server's version, and installs the hooks of DDL, sequences and refusals. */
void catalog_init(void);

/* Adds the transaction's changes of the catalog to its writes, just before the commit. */
void catalog_publish(void);
