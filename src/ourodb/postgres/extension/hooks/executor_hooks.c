/* Begins and ends each plan and utility statement: takes its moment, and checks its unique keys.
 *
 * PostgreSQL tells an access method neither when a statement begins nor when it ends. ExecutorFinish counts as a
 * statement of its own, since it runs the AFTER triggers, and the changes of a WITH query that nobody has read.
 */

#include "executor_hooks.h"

#include "../access/scan_plan.h"
#include "../base/activity.h"
#include "../base/relations.h"
#include "../catalog/counted_sequences.h"
#include "../catalog/counters.h"
#include "../catalog/imported_snapshots.h"
#include "../large_objects/object_functions.h"
#include "../servers/advisory_locks.h"
#include "../transaction/cached_reads.h"
#include "../transaction/catalog_version.h"
#include "../transaction/global_locks.h"
#include "../transaction/lock_broadcasts.h"
#include "../transaction/rewrites.h"
#include "../transaction/stale_reads.h"
#include "../transaction/statement.h"
#include "../write/builds.h"
#include "../write/copying.h"
#include "../write/rechecks.h"
#include "../write/unique_checks.h"
#include "counted_copy.h"
#include "kept_results.h"
#include "parallel_workers.h"

#include "access/table.h"
#include "access/xact.h"
#include "commands/defrem.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "tcop/pquery.h"
#include "utils/snapmgr.h"

static ExecutorStart_hook_type next_start;
static ExecutorRun_hook_type next_run;
static ExecutorFinish_hook_type next_finish;
static ExecutorEnd_hook_type next_end;

static bool is_opening_cursor(void) {
    return ActivePortal && ActivePortal->status == PORTAL_DEFINED && ActivePortal->name[0] != '\0';
}

/* Whether a query that begins now is that of a foreign key's trigger, and takes over the outer statement's claims. */
static bool borrows_claims(void) { return current_statement->lends_claims && InNoForceRLSOperation(); }

/* An index may call a function in SQL for each row, and a settlement before each call would take a request. That is
 * needless if the function's query names no table. Only a function that isn't volatile shares its caller's snapshot.
 */
static bool leaves_claims(const QueryDesc *query) {
    const Statement *outer = current_statement;
    if (!outer->leaves_claims && !(outer->defers_claims && outer->claim_count > 0)) return false;
    return query->operation == CMD_SELECT && !query->plannedstmt->relationOids && query->snapshot == outer->snapshot;
}

static void settle_outer_claims(void) {
    if (borrows_claims()) return;
    claims_settle_all();
}

static void pass_claims(Statement *from, Statement *to) {
    to->claims = from->claims;
    to->claim_count = from->claim_count;
    from->claim_count = 0;
}

/* Adds a foreign key's query to the series (moments.h). The series' moment may lack the latest commits. So if one of
 * these has changed the query's tables, as by a new index, the query begins another series.
 */
static void join_series(const CatalogVersion *catalog, EState *state, const Moment *moment) {
    static CatalogVersion first; /* It is older than a series that a batch has begun, which only shows more changes. */
    if (!moments_has_series() || !catalog_version_has_tables(&first, state)) {
        first = *catalog;
        moments_begin_series();
    }
    moments_note_reader_of_series(moment);
}

/* A series lasts only while one statement fires its triggers, and these run nothing but the foreign keys' queries. */
static void end_series_unless_of_foreign_key(void) {
    if (!statement_is_of_foreign_key()) moments_end_series();
}

/* The moment follows ExecutorStart, which takes the plan's last locks. */
static void on_start(QueryDesc *query, int flags) {
    if (parallel_worker_has_plan(query)) {
        parallel_worker_start(next_start, query, flags);
        return;
    }
    bool is_of_foreign_key = statement_starts_query_of_foreign_key();
    if (!is_of_foreign_key) moments_end_series();
    /* A claim may wait for a commit, which this plan then has to see. */
    if (!leaves_claims(query)) settle_outer_claims();
    CatalogVersion catalog = catalog_version_of(query->plannedstmt);
    bool begins_transaction = transaction_begin_moment();
    next_start(query, flags);
    if (flags & EXEC_FLAG_EXPLAIN_ONLY) return;
    ReadView view = view_of(query->estate->es_snapshot);
    if (is_of_foreign_key) join_series(&catalog, query->estate, view.moment);
    bool owns_moment = view_begin(view);
    bool needs_moment = scan_plan_apply(query, &catalog, owns_moment && !is_opening_cursor());
    /* At REPEATABLE READ, a foreign key's check must find the row whose deletion it has waited for, and then fail. */
    needs_moment |= IsolationUsesXactSnapshot();
    /* A plan that reads its only row by locking it may never need a moment, so it starts without the request. */
    bool takes_moment = needs_moment && moment_is_open(*view.moment);
    /* A moment that lasts for the whole transaction was made stale at its beginning, or stays fresh. */
    if (takes_moment && !IsolationUsesXactSnapshot()) stale_reads_resolve(view.moment);
    if (takes_moment) moment_resolve(view.moment);
    if (takes_moment || begins_transaction) catalog_version_limit_moment(&catalog, query->estate, view.moment);
    object_functions_prepare_query(query);
    imported_snapshot_check_query(query);
    sequences_prepare_query(query);
    catalog_version_expire();
}

static void on_end(QueryDesc *query) {
    next_end(query);
    moments_note_reader_of_series(NULL);
    if (parallel_worker_has_plan(query)) parallel_worker_end();
    catalog_version_expire();
}

/* The rewriter leaves its tables OLD and NEW in each action. */
static bool has_rules(QueryDesc *query) {
    foreach_ptr(ResultRelInfo, result, query->estate->es_opened_result_relations) {
        if (result->ri_RelationDesc->rd_rules) return true;
    }
    foreach_node(RangeTblEntry, entry, query->plannedstmt->rtable) {
        if (strcmp(entry->eref->aliasname, "old") == 0) return true;
    }
    return false;
}

static Statement statement_of(QueryDesc *query) {
    Snapshot of_rules = has_rules(query) ? query->estate->es_snapshot : NULL;
    return (Statement){.memory = query->estate->es_query_cxt,
                       .keeping = KEEP_IDENTITY,
                       .of_rules = of_rules,
                       .leaves_claims = leaves_claims(query)};
}

static void enter(Statement *statement) {
    if (!statement->leaves_claims) settle_outer_claims();
    statement->snapshot = ActiveSnapshotSet() ? GetActiveSnapshot() : NULL;
    statement->borrows_claims = borrows_claims();
    if (statement->borrows_claims) pass_claims(current_statement, statement);
    statement->outer = current_statement;
    if (current_statement->of_rules) statement->of_rules = current_statement->of_rules;
    statement->subtransaction = GetCurrentSubTransactionId();
    statement->error_context = error_context_stack;
    statement->earlier_requests = gateway_request_count();
    statement->earlier_trips = line_trip_count;
    statement->earlier_hits = cache_counts.hits;
    GetUserIdAndSecContext(&statement->user, &statement->security_context);
    current_statement = statement;
    end_series_unless_of_foreign_key();
}

/* Only the outermost statement has no outer one with memory. */
static void leave(Statement *statement) {
    if (statement->borrows_claims) pass_claims(statement, statement->outer);
    Assert(current_statement == statement && statement->claim_count == 0);
    end_series_unless_of_foreign_key();
    current_statement = statement->outer;
    if (!current_statement->memory) counters_end_statement();
    lock_broadcasts_release();
}

pg_noreturn static void leave_with_error(Statement *statement) {
    Assert(current_statement == statement);
    moments_end_series();
    PG_TRY();
    {
        claims_rethrow();
    }
    PG_CATCH();
    {
        current_statement = statement->outer;
    }
    PG_END_TRY();
    PG_RE_THROW();
}

static void on_run(QueryDesc *query, ScanDirection direction, uint64 count) {
    /* A release confirms the seat afterwards, so that a timeout there leaves no lock with a pooled session. */
    bool confirms_late = global_locks_are_held() && advisory_locks_only_releases(query->plannedstmt->planTree);
    if (!confirms_late) global_locks_confirm();
    Statement statement = statement_of(query);
    statement.defers_claims = true;
    statement.plan = query->planstate;
    statement.fetched_count = count;
    /* Between two fetches, another statement may have planned a function's query with an index that is too new. */
    bool is_fetch = ActivePortal && ActivePortal->queryDesc == query && ActivePortal->name[0] != '\0';
    if (is_fetch && !IsolationUsesXactSnapshot() && query->plannedstmt->invalItems &&
        rewrites_exist_after(*view_of(query->estate->es_snapshot).moment))
        ResetPlanCache();
    enter(&statement);
    DestReceiver *receiver = query->dest;
    query->dest = kept_results_receiver(receiver, &(FetchingReceiver){0});
    PG_TRY();
    {
        if (query->plannedstmt->parallelModeNeeded) parallel_workers_run(next_run, query, direction, count);
        else next_run(query, direction, count);
        if (!statement.borrows_claims) claims_settle();
        gateway_await_load();
    }
    PG_CATCH();
    {
        query->dest = receiver;
        leave_with_error(&statement);
    }
    PG_END_TRY();
    query->dest = receiver;
    leave(&statement);
    if (confirms_late) moment_resolve(&(Moment){MOMENT_NEW});
}

/* ExecutorFinish would run these too, but go on to the AFTER triggers before their claims are settled. */
static void run_unread_changes(Statement *statement, QueryDesc *query) {
    EState *state = query->estate;
    MemoryContext caller = MemoryContextSwitchTo(state->es_query_cxt);
    statement->defers_claims = true;
    statement->plan = query->planstate;
    state->es_direction = ForwardScanDirection;
    foreach_ptr(PlanState, change, state->es_auxmodifytables) {
        for (bool has_row = true; has_row;) {
            ResetPerTupleExprContext(state);
            TupleTableSlot *row = ExecProcNode(change);
            has_row = !TupIsNull(row);
        }
        claims_settle();
    }
    statement->defers_claims = false;
    statement->plan = NULL;
    MemoryContextSwitchTo(caller);
}

/* Ends a statement whose AFTER triggers have fired. Its claims may still queue rechecks, which get a round of their own. */
static void settle_after_triggers(Statement *statement, bool commits_next) {
    bool has_claims = statement->claim_count > 0;
    if (has_claims) AfterTriggerBeginQuery();
    if (statement->copied) copying_finish(commits_next);
    if (has_claims) {
        claims_settle();
        AfterTriggerEndQuery(NULL);
    }
}

static void on_finish(QueryDesc *query) {
    Statement statement = statement_of(query);
    enter(&statement);
    PG_TRY();
    {
        if (query->estate->es_auxmodifytables) run_unread_changes(&statement, query);
        statement.lends_claims = !InNoForceRLSOperation();
        next_finish(query);
        if (!statement.borrows_claims) settle_after_triggers(&statement, false);
    }
    PG_CATCH();
    {
        leave_with_error(&statement);
    }
    PG_END_TRY();
    if (statement.borrows_claims) pass_claims(&statement, statement.outer);
    end_series_unless_of_foreign_key();
    current_statement = statement.outer;
    if (!current_statement->memory) counters_end_statement();
}

/* COPY of a table has no plan, so it can take its moment first. PostgreSQL then checks its rights and policies. */
static void take_moment_of_copy(const CopyStmt *copy) {
    Relation table =
        copy->relation && !copy->is_from ? table_openrv_extended(copy->relation, AccessShareLock, true) : NULL;
    if (!table) return;
    if (table_is_stored(table)) {
        ReadView view = view_of(GetActiveSnapshot());
        view_begin(view);
        moment_resolve(view.moment);
        catalog_version_expire();
        catalog_version_refresh();
    }
    table_close(table, NoLock);
}

/* Returns the mode whose conflicting lockers a CONCURRENTLY statement waits for between its transactions. */
static LOCKMODE concurrent_mode(Node *utility) {
    if (IsA(utility, IndexStmt)) return ((IndexStmt *)utility)->concurrent ? ShareLock : NoLock;
    bool is_concurrent = IsA(utility, DropStmt) && ((DropStmt *)utility)->concurrent;
    foreach_node(DefElem, option, IsA(utility, ReindexStmt) ? ((ReindexStmt *)utility)->params : NIL) {
        if (strcmp(option->defname, "concurrently") == 0) is_concurrent = defGetBoolean(option);
    }
    foreach_node(AlterTableCmd, command, IsA(utility, AlterTableStmt) ? ((AlterTableStmt *)utility)->cmds : NIL) {
        is_concurrent |= command->subtype == AT_DetachPartition && ((PartitionCmd *)command->def)->concurrent;
    }
    return is_concurrent ? AccessExclusiveLock : NoLock;
}

static void note_concurrently(Node *statement) {
    LOCKMODE mode = concurrent_mode(statement);
    if (mode != NoLock) lock_broadcasts_begin_concurrently(mode);
}

void statement_run_utility(PlannedStmt *planned, const char *text, bool is_read_only, ProcessUtilityContext context,
                           ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                           QueryCompletion *completion) {
    Node *utility = planned->utilityStmt;
    Statement statement = {.utility = utility, .kind = nodeTag(utility), .memory = CurrentMemoryContext};
    statement.defers_claims = IsA(utility, CopyStmt);
    if (IsA(utility, ConstraintsSetStmt)) rechecks_note_set_constraints();
    if (PlannedStmtRequiresSnapshot(planned)) transaction_begin_moment();
    note_concurrently(utility);
    enter(&statement);
    PG_TRY();
    {
        catalog_version_expire();
        if (IsA(utility, CopyStmt)) take_moment_of_copy((CopyStmt *)utility);
        if (!counted_copy_run(utility, text, completion))
            standard_ProcessUtility(planned, text, is_read_only, context, parameters, environment, receiver,
                                    completion);
        lock_broadcasts_end_batch();
        settle_after_triggers(&statement,
                              statement.copied && !IsInTransactionBlock(context == PROCESS_UTILITY_TOPLEVEL));
        if (statement_is(T_AlterTableStmt)) build_after_alter();
        gateway_await_load();
        /* The last transaction of such a statement commits after it. */
        if (!statement.outer->memory) lock_broadcasts_end_concurrently();
    }
    PG_CATCH();
    {
        leave_with_error(&statement);
    }
    PG_END_TRY();
    leave(&statement);
    catalog_version_expire();
}

void statement_next_transaction(void) {
    if (ActiveSnapshotSet()) PopActiveSnapshot();
    CommitTransactionCommand();
    StartTransactionCommand();
}

void executor_hooks_init(void) {
    next_start = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
    next_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
    next_finish = ExecutorFinish_hook ? ExecutorFinish_hook : standard_ExecutorFinish;
    next_end = ExecutorEnd_hook ? ExecutorEnd_hook : standard_ExecutorEnd;
    ExecutorStart_hook = on_start;
    ExecutorRun_hook = on_run;
    ExecutorFinish_hook = on_finish;
    ExecutorEnd_hook = on_end;
}
