/* What tables and transactions need of the catalog. */

#pragma once

#include "postgres.h"

/* Adds the transaction's changes of the catalog to its writes, just before the commit. */
void catalog_publish(void);
