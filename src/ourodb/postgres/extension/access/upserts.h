/* Lets INSERT ... ON CONFLICT lock the keys of many rows at once. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

/* Before each search for a conflict. */
void upserts_lock_ahead(Relation table, Relation index);
