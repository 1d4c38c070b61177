/* Offers the planner parallel scans of stored tables and their indexes. */

#pragma once

#include "postgres.h"

#include "nodes/pathnodes.h"
#include "utils/relcache.h"

/* Keeps PostgreSQL from making partial paths of its own for a stored table. */
void parallel_paths_suppress(RelOptInfo *relation);

/* Whether a serial path may get a parallel twin. This takes no lookup, so that short queries are planned fast. */
bool parallel_path_is_possible(const Path *serial);

/* Adds the parallel twin of a priced path that reads so many rows or entries, if the settings give it workers. */
void parallel_path_add(Relation table, const Path *serial, double scanned_rows);
