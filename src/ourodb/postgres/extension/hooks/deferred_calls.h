/* Defers calls of SQL functions to the commit, when no query of the transaction runs any more. */

#pragma once

#include "postgres.h"

#include "fmgr.h"

/* Has the commit repeat a call as the same user. Its first argument is a relation, and the call lapses if that is
 * dropped. Returns false, and does nothing, while the commit is running the calls.
 */
bool deferred_calls_add(FunctionCallInfo call);

bool deferred_calls_exist(void);
