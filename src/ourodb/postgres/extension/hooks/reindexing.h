/* REINDEX ... CONCURRENTLY, where it may meet a primary key or a deferrable index. */

#pragma once

#include "postgres.h"

#include "tcop/utility.h"

/* Takes any REINDEX. False: it has not run, and PostgreSQL may run or reject it as it is. */
bool reindex_one_by_one(PlannedStmt *planned, const char *text, ProcessUtilityContext context);
