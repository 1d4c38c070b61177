/* A delete computes a row's entries again, where PostgreSQL needs no function to end them. So an index *drifts* if an
 * expression comes to give another result: through a replaced function, a setting, a dictionary, a time zone or ICU.
 */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"
#include "utils/relcache.h"

/* False only if the expressions and the predicate are known to give the same for good, and run no user's code. */
bool index_may_drift(Relation index);

/* Whether an index uses only PostgreSQL's own functions and text search configurations. Stored entries rely on this. */
bool index_is_built_in(Relation index);

/* Whether computing an index's values runs a user's function. A function in SQL that was inlined doesn't run. */
bool index_calls_users_code(const IndexInfo *info);
