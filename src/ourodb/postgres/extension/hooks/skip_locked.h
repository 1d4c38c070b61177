/* VACUUM and ANALYZE with SKIP_LOCKED. */

#pragma once

#include "postgres.h"

#include "tcop/utility.h"

/* Runs a VACUUM or ANALYZE with SKIP_LOCKED. False if PostgreSQL may run the statement as it is. */
bool skip_locked_run(PlannedStmt *planned, const char *text, ProcessUtilityContext context);
