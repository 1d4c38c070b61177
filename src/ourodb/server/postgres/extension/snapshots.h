/* An exported snapshot carries its moment, so that the workers of pg_dump --jobs read the same rows. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

void snapshots_init(void);

/* After SET TRANSACTION SNAPSHOT has succeeded, and so has checked the name. */
void snapshot_import_moment(const char *name);

/* Whether the transaction has imported a snapshot from before an index. CONCURRENTLY may not have waited for it. */
bool snapshot_is_imported_before(Relation index);
