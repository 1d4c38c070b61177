/* Connects the workers of a parallel plan with their leader. docs/internals/plans.md has the design.
 *
 * PostgreSQL gives a worker its leader's snapshot, settings and locks. But the moment, the transaction's writes and its
 * ctids lie in the leader's own memory. So the leader closes its moment, and puts it into shared memory. If the
 * transaction has any other such state, the leader launches no worker, and runs the same plan alone. It decides that
 * just before the run, because a plan may have been prepared, or even started, before the transaction wrote.
 */

#include "parallel_workers.h"

#include "../access/parallel_costs.h"
#include "../access/scan_plan.h"
#include "../base/activity.h"
#include "../base/relations.h"
#include "../base/shared_memory.h"
#include "../base/workers.h"
#include "../transaction/as_of.h"
#include "../transaction/buffer.h"
#include "../transaction/global_xids.h"
#include "../transaction/long_handles.h"
#include "../transaction/snapshots.h"
#include "parallel_values.h"

#include "access/parallel.h"
#include "access/sysattr.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/syscache.h"

/* What a leader shares with its workers. All of them end within the leader's run, and the plans that its functions
 * start meanwhile get none. So one place for each backend is enough.
 */
typedef struct {
    Moment moment;
    bool is_past;
    bool calls_users_functions;
    pg_atomic_uint32 requests; /* The sums over the workers that have ended. */
    pg_atomic_uint32 trips;
    pg_atomic_uint64 hits;
    pg_atomic_uint64 misses;
} Leader;

static Leader *leaders;

void parallel_workers_init(void) { leaders = shared_memory(MAX_BACKENDS * sizeof(Leader)); }

/* DDL has only a transaction id until its commit, and a row's lock may have only its place in the buffer. */
static bool has_written(void) {
    return buffer_spaces() || TransactionIdIsValid(GetTopTransactionIdIfAny()) || global_xid_if_assigned();
}

/* CREATE TABLE AS and REFRESH write their table during the run. */
static bool writes_results(const QueryDesc *query) {
    return query->dest->mydest == DestIntoRel || query->dest->mydest == DestTransientRel;
}

/* A serializable transaction that writes later must have all its reads checked, and a worker's are lost at its end.
 * READ ONLY rules that out, unless it was set under a savepoint, whose end undoes it.
 */
static bool needs_read_set(void) { return IsolationIsSerializable() && (!XactReadOnly || IsSubTransaction()); }

/* Only its own process can find a row by a ctid, and a backend has to know each xmin that it shows (xmins.c). */
static bool reads_system_columns(const PlannedStmt *plan) {
    foreach_node(RTEPermissionInfo, table, plan->permInfos) {
        for (int column = SelfItemPointerAttributeNumber; column > TableOidAttributeNumber; column--) {
            if (bms_is_member(column - FirstLowInvalidHeapAttributeNumber, table->selectedCols)) return true;
        }
    }
    return false;
}

/* Returns the first stored table that a started plan reads, or NULL. */
static Relation first_stored_table(const EState *state) {
    for (Index i = 0; i < state->es_range_table_size; i++) {
        if (state->es_relations[i] && table_is_stored(state->es_relations[i])) return state->es_relations[i];
    }
    return NULL;
}

/* Only the leader's scan of a sequence is redirected to the cluster's counter. */
static bool reads_sequence(const PlannedStmt *plan) {
    foreach_node(RangeTblEntry, entry, plan->rtable) {
        if (entry->rtekind == RTE_RELATION && entry->relkind == RELKIND_SEQUENCE) return true;
    }
    return false;
}

/* A plan without a stored table reads only catalogs and views of the server, which are too small to gain. Under an
 * imported snapshot, only the importer knows which indexes and catalogs are too new for a function's query.
 */
static bool may_launch_workers(QueryDesc *query) {
    if (IsInParallelMode() || has_written() || writes_results(query) || needs_read_set()) return false;
    if (!first_stored_table(query->estate) || snapshot_is_imported()) return false;
    return !reads_system_columns(query->plannedstmt) && !reads_sequence(query->plannedstmt) &&
           !parallel_values_has_pointer(query->params);
}

/* Each process would close an open moment at another time, and a commit between these would tear the result. */
static void publish(Leader *leader, QueryDesc *query) {
    Moment *moment = view_of(query->estate->es_snapshot).moment;
    moment_resolve(moment);
    if (moment_is_past(*moment)) as_of_disable_exclusion();
    *leader = (Leader){*moment, moment_is_past(*moment),
                       .calls_users_functions = scan_plan_calls_users_functions(query->plannedstmt)};
}

static void add_counts(Leader *leader) {
    other_request_count += pg_atomic_read_u32(&leader->requests);
    line_trip_count += pg_atomic_read_u32(&leader->trips);
    cache_counts.hits += pg_atomic_read_u64(&leader->hits);
    cache_counts.misses += pg_atomic_read_u64(&leader->misses);
}

void parallel_workers_run(ExecutorRun_hook_type run, QueryDesc *query, ScanDirection direction, uint64 count) {
    if (count != 0 || query->already_executed || !may_launch_workers(query) ||
        parallel_costs_favour_leader(query->planstate)) {
        /* The executor launches no workers for a plan that has run before. */
        query->already_executed = true;
        run(query, direction, count);
        return;
    }
    Leader *leader = &leaders[MyProcNumber];
    publish(leader, query);
    parallel_values_prepare(query);
    /* Any user may raise this setting. Workers must not take the processes that are reserved for the extension. */
    int wanted_workers = max_parallel_workers;
    max_parallel_workers = Min(max_parallel_workers, workers_of_users);
    PG_TRY();
    {
        run(query, direction, count);
    }
    PG_FINALLY();
    {
        max_parallel_workers = wanted_workers;
    }
    PG_END_TRY();
    add_counts(leader);
}

bool parallel_worker_has_plan(const QueryDesc *query) {
    return IsParallelWorker() && query->dest->mydest == DestTupleQueue;
}

/* PostgreSQL sends a worker no list of the plan's functions, and any item of this kind says that there are some. */
static void note_users_functions(PlannedStmt *plan) {
    PlanInvalItem *function = makeNode(PlanInvalItem);
    function->cacheId = PROCOID;
    plan->invalItems = list_make1(function);
}

/* The worker neither waits for DDL nor moves the moment. The leader has fitted its moment to the plan's catalog, and its
 * locks keep the plan's tables as they are. The moment comes first, since pruning may run functions at the start.
 */
void parallel_worker_start(ExecutorStart_hook_type start, QueryDesc *query, int flags) {
    const Leader *leader = &leaders[ParallelLeaderProcNumber];
    if (leader->is_past) as_of_follow(leader->moment);
    transaction_follow(query->snapshot, leader->moment);
    handles_begin_at_random();
    if (leader->calls_users_functions) note_users_functions(query->plannedstmt);
    start(query, flags);
    Relation table = first_stored_table(query->estate);
    if (table) gateway_choose_for(leader->moment, span_under(relation_space(table)));
    scan_plan_apply(query, &(CatalogVersion){0}, false);
    parallel_values_prepare(query);
}

void parallel_worker_end(void) {
    Leader *leader = &leaders[ParallelLeaderProcNumber];
    pg_atomic_fetch_add_u32(&leader->requests, gateway_request_count());
    pg_atomic_fetch_add_u32(&leader->trips, line_trip_count);
    pg_atomic_fetch_add_u64(&leader->hits, cache_counts.hits);
    pg_atomic_fetch_add_u64(&leader->misses, cache_counts.misses);
}
