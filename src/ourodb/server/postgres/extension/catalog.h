/* What tables and transactions need of the catalog. */

#pragma once

#include "postgres.h"

/* Checks the server's version, and installs the hooks of DDL, sequences and refusals. */
void catalog_init(void);

/* Adds the transaction's changes of the catalog to its writes, just before the commit. */
void catalog_publish(void);

/* Keeps later seats from giving out the OIDs and storage numbers that this one has. A LOAD needs it beforehand. */
void catalog_reserve_oids(void);
