/* An exported snapshot carries its moment, so that the workers of pg_dump --jobs read the same rows. */

#pragma once

#include "postgres.h"

void snapshots_init(void);

/* After SET TRANSACTION SNAPSHOT has succeeded, and so has checked the name. */
void snapshot_import_moment(const char *name);
