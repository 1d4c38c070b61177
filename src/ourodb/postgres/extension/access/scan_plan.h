/* What a plan will do with the rows of its scans. Knowing it saves memory and requests.
 * A scan is right without it.
 */

#pragma once

#include "../scan/cursor.h"

#include "executor/execdesc.h"

/* Opens the plan's scans of stored tables, and gives each its ScanPlan. `owns_moment`: the plan has just taken its
 * moment. Returns whether it may read by that moment, and not only by a lock.
 */
bool scan_plan_apply(QueryDesc *query, const CatalogVersion *catalog, bool owns_moment);

/* Whether a plan calls a function that isn't built in. */
bool scan_plan_calls_users_functions(const PlannedStmt *statement);

/* Answers a started search of one row with the lock that the plan would ask for next, where that is allowed. */
void scan_plan_read_by_lock(Cursor *cursor);
