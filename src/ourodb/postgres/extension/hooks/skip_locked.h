/* VACUUM and ANALYZE with SKIP_LOCKED, while all nodes serve. */

#pragma once

#include "postgres.h"

#include "tcop/utility.h"

/* Takes any VACUUM or ANALYZE. False: it has not run, and PostgreSQL may run it as it is. */
bool skip_locked_run(PlannedStmt *planned, const char *text, ProcessUtilityContext context);
