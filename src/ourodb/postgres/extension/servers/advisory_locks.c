/* Wraps PostgreSQL's functions of advisory locks, so that a global lock encloses each of its own. */

#include "advisory_locks.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../transaction/global_locks.h"

#include "access/parallel.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"

static LOCALLOCKTAG lock_of(FunctionCallInfo fcinfo, LOCKMODE mode) {
    LOCKTAG tag;
    if (PG_NARGS() == 2) SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, PG_GETARG_INT32(0), PG_GETARG_INT32(1), 2);
    else SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32)(PG_GETARG_INT64(0) >> 32), (uint32)PG_GETARG_INT64(0), 1);
    return (LOCALLOCKTAG){tag, mode};
}

/* The cluster's lock manager would take a parallel worker for another session, which could wait for its own leader. */
static bool take_in_cluster(LOCALLOCKTAG lock, bool may_wait) {
    if (IsParallelWorker()) refuse("advisory locks in parallel workers", "Mark the function PARALLEL RESTRICTED.");
    return global_locks_take(lock, may_wait);
}

static Datum take(FunctionCallInfo call, PGFunction original, LOCALLOCKTAG lock) {
    take_in_cluster(lock, true);
    return original(call);
}

static Datum try_to_take(FunctionCallInfo call, PGFunction original, LOCALLOCKTAG lock) {
    return take_in_cluster(lock, false) ? original(call) : BoolGetDatum(false);
}

/* The global lock would otherwise end only with the statement or transaction, which may be much later. */
static Datum release(FunctionCallInfo call, PGFunction original, LOCALLOCKTAG lock) {
    Datum result = original(call);
    global_locks_release(&lock);
    return result;
}

static Datum release_all(PG_FUNCTION_ARGS) {
    Datum result = pg_advisory_unlock_all(fcinfo);
    global_locks_release(NULL);
    return result;
}

static bool is_release(Expr *expression) {
    switch (IsA(expression, FuncExpr) ? ((FuncExpr *)expression)->funcid : InvalidOid) {
    case F_PG_ADVISORY_UNLOCK_INT8:
    case F_PG_ADVISORY_UNLOCK_INT4_INT4:
    case F_PG_ADVISORY_UNLOCK_SHARED_INT8:
    case F_PG_ADVISORY_UNLOCK_SHARED_INT4_INT4:
    case F_PG_ADVISORY_UNLOCK_ALL: return true;
    default: return false;
    }
}

bool advisory_locks_only_releases(const Plan *plan) {
    if (!IsA(plan, Result) || plan->lefttree || !plan->targetlist) return false;
    foreach_node(TargetEntry, column, plan->targetlist) {
        if (!is_release(column->expr)) return false;
    }
    return true;
}

/* PostgreSQL's functions of advisory locks, each of which takes one bigint or two integers. Each gets its own wrapper:
 * a shared one would have to go by the caller's OID, and a user's alias of the function has another.
 */
#define FUNCTIONS(EACH)                                                                                                \
    EACH(ADVISORY_LOCK, advisory_lock, take, ExclusiveLock)                                                            \
    EACH(ADVISORY_LOCK_SHARED, advisory_lock_shared, take, ShareLock)                                                  \
    EACH(ADVISORY_XACT_LOCK, advisory_xact_lock, take, ExclusiveLock)                                                  \
    EACH(ADVISORY_XACT_LOCK_SHARED, advisory_xact_lock_shared, take, ShareLock)                                        \
    EACH(TRY_ADVISORY_LOCK, try_advisory_lock, try_to_take, ExclusiveLock)                                             \
    EACH(TRY_ADVISORY_LOCK_SHARED, try_advisory_lock_shared, try_to_take, ShareLock)                                   \
    EACH(TRY_ADVISORY_XACT_LOCK, try_advisory_xact_lock, try_to_take, ExclusiveLock)                                   \
    EACH(TRY_ADVISORY_XACT_LOCK_SHARED, try_advisory_xact_lock_shared, try_to_take, ShareLock)                         \
    EACH(ADVISORY_UNLOCK, advisory_unlock, release, ExclusiveLock)                                                     \
    EACH(ADVISORY_UNLOCK_SHARED, advisory_unlock_shared, release, ShareLock)

#define DEFINE(NAME, name, action, mode)                                                                               \
    static Datum name(PG_FUNCTION_ARGS) {                                                                              \
        return action(fcinfo, PG_NARGS() == 2 ? pg_##name##_int4 : pg_##name##_int8, lock_of(fcinfo, mode));           \
    }

#define REPLACE(NAME, name, action, mode)                                                                              \
    builtin_replace(F_PG_##NAME##_INT8, name);                                                                         \
    builtin_replace(F_PG_##NAME##_INT4_INT4, name);

FUNCTIONS(DEFINE)

void advisory_locks_init(void) {
    FUNCTIONS(REPLACE)
    builtin_replace(F_PG_ADVISORY_UNLOCK_ALL, release_all);
}
