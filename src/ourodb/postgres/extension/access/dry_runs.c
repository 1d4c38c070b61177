/* Executes a running plan a second time, to find out which rows it is going to lock.
 *
 * Which rows a subquery locks can depend on anything in the plan around it, and only the executor knows all of that. So
 * the executor is asked, as with Calvin's reconnaissance queries and Chardonnay's dry runs. With the same plan, snapshot
 * and parameters, and without volatile functions, it takes the same course twice.
 *
 * The second execution must leave no trace, and may have to be given up at any point. So it runs in a read-only
 * subtransaction that is always rolled back, and it ends before the plan would change a row. For the subqueries of a
 * change itself, dry_changes.c takes the place of the plan's nodes.
 */

#include "dry_runs.h"

#include "../base/relations.h"
#include "../transaction/ctids.h"
#include "../write/unique_checks.h"
#include "locking_runs.h"
#include "run_ahead.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/guc.h"
#include "utils/resowner.h"

static struct {
    DryRunExtent extent;
    Foreseers foreseers;
    QueryDesc *query; /* NULL unless a dry run is under way. */
    PlanState *top;   /* The node of that query whose rows are read, or whose expressions are computed. */
    ExecProcNodeMtd next_of_root;
    bool has_caught_error; /* A function has done so in the dry run. */
} running;

static PlanState *top_of(DryRunExtent extent) { return extent.reader ? outerPlanState(extent.reader) : extent.root; }

/* Nothing reads the results of the top node in a dry run. So a new row's nextval() or random UUID can be left out, and
 * doesn't prevent one. An aggregate and a window function need all their calls to be there.
 */
static List *without_volatile_results(const Plan *top) {
    return IsA(top, Agg) || IsA(top, WindowAgg) ? top->targetlist : without_volatile_values(top->targetlist);
}

/* A search for what could make two executions of `top` differ. */
typedef struct {
    PlanState *root;
    PlanState *top; /* Or else the expressions of this change: */
    ModifyTableState *change;
    bool locks_changed_table; /* The statement has yet to change a table whose rows a subquery locks. */
} Differences;

/* The rows of temporary tables and of the catalog have PostgreSQL's methods, which would really lock them. */
static bool locks_only_stored_rows(LockRowsState *node) {
    foreach_ptr(ExecAuxRowMark, mark, node->lr_arowMarks) {
        if (!table_is_stored(mark->rowmark->relation)) return false;
    }
    return true;
}

/* PostgreSQL marks every aggregate as immutable, although a user's may have volatile functions. */
static bool has_users_aggregate(Node *part, void *context) {
    if (!part) return false;
    if (IsA(part, Aggref) && ((Aggref *)part)->aggfnoid >= FirstGenbkiObjectId) return true;
    if (IsA(part, WindowFunc) && ((WindowFunc *)part)->winfnoid >= FirstGenbkiObjectId) return true;
    return expression_tree_walker(part, has_users_aggregate, context);
}

static bool may_differ(PlanState *node, Differences *search) {
    check_stack_depth();
    Plan *plan = node->plan;
    List *expressions = expressions_of(plan);
    if (node == search->top) linitial(expressions) = without_volatile_results(plan);
    switch (nodeTag(node)) {
    /* The dry run ends when it comes to a change. */
    case T_ModifyTableState: return false;
    case T_CustomScanState:
    case T_ForeignScanState:
    case T_SampleScanState: return true;
    /* A search by distance may be approximate. */
    case T_IndexScanState:
        if (((IndexScanState *)node)->iss_NumOrderByKeys > 0) return true;
        break;
    case T_LimitState:
        expressions = lappend(expressions, list_make2(((Limit *)plan)->limitCount, ((Limit *)plan)->limitOffset));
        break;
    case T_WindowAggState:
        expressions =
            lappend(expressions, list_make2(((WindowAgg *)plan)->startOffset, ((WindowAgg *)plan)->endOffset));
        break;
    case T_LockRowsState:
        if (!locks_only_stored_rows((LockRowsState *)node)) return true;
        if (!search->change || change_may_run(search->change, node))
            search->locks_changed_table |= locking_meets_changes(search->root, (LockRowsState *)node);
        break;
    default: break;
    }
    return contain_volatile_functions((Node *)expressions) || has_users_aggregate((Node *)expressions, NULL) ||
           planstate_tree_walker(node, may_differ, search);
}

/* A WITH query and an InitPlan may hang on a node above `top`, where no walk from there finds them. */
static bool plan_may_differ(Differences *search) {
    foreach_ptr(PlanState, subplan, search->root->state->es_subplanstates) {
        if (subplan && may_differ(subplan, search)) return true;
    }
    return search->change ? !dry_change_is_repeatable(search->change) : may_differ(search->top, search);
}

/* A change in WITH that nobody reads begins only after the main query, and must not lock its rows before that one's. */
static bool is_running_change(PlanState *node) {
    return IsA(node, ModifyTableState) && !((ModifyTableState *)node)->fireBSTriggers &&
           !((ModifyTableState *)node)->mt_done;
}

/* Returns the innermost running change that runs this node, or NULL. An InitPlan of its input may hang on the change
 * itself. The executor lists the changes in WITH from the last to the first, and each can only read earlier ones.
 */
static PlanState *change_above(PlanState *root, PlanState *node) {
    PlanState *innermost = NULL;
    foreach_ptr(PlanState, change, lcons(root, list_copy(root->state->es_auxmodifytables))) {
        if (is_running_change(change) && plan_runs_node(change, node)) innermost = change;
    }
    return innermost;
}

/* Counts the rows that are sure to be read, from the first on. Between two fetches of a cursor, other statements may have
 * changed what its plan would read a second time.
 */
static int64 sure_row_count(DryRunExtent extent) {
    PlanState *root = extent.root;
    if (extent.reader)
        return run_ahead_rows(root, top_of(extent), run_ahead_fetched_count(root)) == ALL_ROWS ? ALL_ROWS : 0;
    if (IsA(root, ModifyTableState) || root->state->es_total_processed > 0) return 0;
    return current_statement->fetched_count == 0 ? ALL_ROWS : (int64)current_statement->fetched_count;
}

static bool may_run_twice(PlanState *root) {
    return current_statement->plan == root && !(root->state->es_top_eflags & EXEC_FLAG_BACKWARD) &&
           !statement_is_of_foreign_key();
}

DryRunExtent dry_run_extent(PlanState *root, PlanState *node) {
    DryRunExtent extent = {.root = root, change_above(root, node)};
    if (!may_run_twice(root)) return extent;
    Differences search = {.root = root, top_of(extent)};
    if (plan_may_differ(&search) ||
        !(run_ahead_is_harmless(root, search.top) || run_ahead_only_draws_numbers(root, search.top)))
        return extent;
    extent.row_count = sure_row_count(extent);
    /* A subquery skips the rows that its statement has changed, and a dry run changes none. The two runs agree only until
     * the first change, which follows the first row. While a lock buffer fills, its rows count as changed already.
     */
    if (search.locks_changed_table)
        extent.row_count = current_statement->meet_pending_changes ? 0 : Min(extent.row_count, 1);
    return extent;
}

/* Whether another change may come to the same rows between two of this one's, which would then skip them. */
static bool shares_table(PlanState *root, ModifyTableState *change) {
    foreach_ptr(PlanState, other, lcons(root, list_copy(root->state->es_auxmodifytables))) {
        if (other == &change->ps || !IsA(other, ModifyTableState) || ((ModifyTableState *)other)->mt_done) continue;
        List *tables = tables_locked_by(other);
        if (list_length(list_difference_oid(tables, tables_locked_by(&change->ps))) < list_length(tables) &&
            plan_may_take_turns(root, &change->ps, other, NULL))
            return true;
    }
    return false;
}

DryRunExtent dry_run_extent_of_change(PlanState *root, ModifyTableState *change) {
    DryRunExtent extent = {.root = root, &change->ps, .is_of_change = true};
    Differences search = {.root = root, .change = change};
    /* A change in WITH may be running for the buffer of another, whose rows then count as changed already. */
    if (!may_run_twice(root) || current_statement->meet_pending_changes || plan_may_differ(&search)) return extent;
    if (!search.locks_changed_table && !shares_table(root, change) && plan_is_without_effects(root))
        extent.row_count = ALL_ROWS;
    return extent;
}

/* A cached plan is shared with the real run, so this leaves the volatile results out of a copy. */
static PlannedStmt *statement_for(DryRunExtent extent) {
    EState *state = extent.root->state;
    PlannedStmt *copy = copyObject(state->es_plannedstmt);
    Plan *top = copy->planTree;
    foreach_ptr(PlanState, subplan, state->es_subplanstates) {
        if (subplan && subplan == extent.reader) top = list_nth(copy->subplans, foreach_current_index(subplan));
    }
    if (extent.is_of_change) {
        dry_change_prune((ModifyTable *)top);
        return copy;
    }
    if (extent.reader) top = outerPlan(top);
    top->targetlist = without_volatile_results(top);
    return copy;
}

void dry_run_stop(void) {
    ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg_internal("the dry run of a plan has been stopped"));
}

static TupleTableSlot *stop_at_change(PlanState *change) { dry_run_stop(); }

static void on_subtransaction(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument) {
    running.has_caught_error |= event == SUBXACT_EVENT_ABORT_SUB;
}

void dry_runs_init(void) { RegisterSubXactCallback(on_subtransaction, NULL); }

/* A function may have caught an error that only the read-only dry run raises, and have given another result for it. */
static ForeseenAnswer foresee_unless_diverted(Row row, LockTupleMode mode) {
    if (running.has_caught_error) dry_run_stop();
    return running.foreseers.foresee_lock(row, mode);
}

static bool find_target_unless_diverted(Row row, LockTupleMode mode, bool is_present) {
    if (running.has_caught_error) dry_run_stop();
    return running.foreseers.finds_target(row, mode, is_present);
}

/* Stands in for the root's function, since only ExecutorRun makes the plan the current statement. */
static TupleTableSlot *read_top(PlanState *root) {
    root->ExecProcNode = running.next_of_root;
    current_statement->foresee_lock = foresee_unless_diverted;
    if (running.extent.is_of_change) {
        dry_change_run((ModifyTableState *)running.extent.reader, (ModifyTableState *)running.top,
                       find_target_unless_diverted);
        return NULL;
    }
    for (int64 count = 0; count < running.extent.row_count; count++) {
        ResetPerTupleExprContext(root->state);
        TupleTableSlot *row = ExecProcNode(running.top);
        if (TupIsNull(row)) break;
        /* Row buffers take from this count how many further rows are sure to be read. */
        if (running.top == root) root->state->es_processed++;
    }
    return NULL;
}

/* Returns the node of the dry run's query that corresponds to the extent's top. */
static PlanState *twin_of_top(DryRunExtent extent, QueryDesc *query) {
    PlanState *twin = query->planstate;
    foreach_ptr(PlanState, subplan, extent.root->state->es_subplanstates) {
        if (subplan && subplan == extent.reader)
            twin = list_nth(query->estate->es_subplanstates, foreach_current_index(subplan));
    }
    return extent.reader && !extent.is_of_change ? outerPlanState(twin) : twin;
}

static void execute(void) {
    EState *real = running.extent.root->state;
    uint64 fetched_count = current_statement->fetched_count;
    /* The real run sends the plan's notices. The rollback restores this setting, and XactReadOnly. */
    set_config_option("client_min_messages", "error", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
    QueryDesc *query = running.query =
        CreateQueryDesc(statement_for(running.extent), real->es_sourceText, real->es_snapshot,
                        real->es_crosscheck_snapshot, None_Receiver, real->es_param_list_info, real->es_queryEnv, 0);
    ExecutorStart(query, real->es_top_eflags);
    /* A cursor has chosen its partitions when it was opened, perhaps under other settings. */
    if (!equal(query->estate->es_part_prune_results, real->es_part_prune_results)) return;
    /* ExecutorStart would have refused the plan. A function that only claims to be stable now fails to write. */
    XactReadOnly = true;
    query->estate->es_output_cid = real->es_output_cid;
    foreach_ptr(PlanState, change, query->estate->es_auxmodifytables) change->ExecProcNode = stop_at_change;
    running.top = twin_of_top(running.extent, query);
    running.next_of_root = query->planstate->ExecProcNode;
    query->planstate->ExecProcNode = read_top;
    ExecutorRun(query, ForwardScanDirection, fetched_count);
}

void dry_run(DryRunExtent extent, Foreseers foreseers) {
    Assert(extent.row_count > 0 && !running.query);
    /* The duplicate of an earlier row must not be found in the subtransaction, which drops its errors. */
    claims_settle_all();
    MemoryContext caller = CurrentMemoryContext;
    ResourceOwner owner = CurrentResourceOwner;
    ErrorData *volatile error = NULL;
    running.extent = extent;
    running.foreseers = foreseers;
    running.has_caught_error = false;
    BeginInternalSubTransaction(NULL);
    PG_TRY();
    {
        execute();
    }
    PG_CATCH();
    {
        MemoryContextSwitchTo(caller);
        error = CopyErrorData();
        FlushErrorState();
    }
    PG_END_TRY();
    running.query = NULL;
    /* The rollback frees the query's memory, files and pins, wherever it has stopped. */
    RollbackAndReleaseCurrentSubTransaction();
    MemoryContextSwitchTo(caller);
    CurrentResourceOwner = owner;
    /* The real run's scans must not take the dry run's last rows for their own, and discard them. */
    ctids_confirm();
    /* A cancellation or a timeout of the statement wouldn't come again in the real run. */
    if (error && ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_OPERATOR_INTERVENTION) ReThrowError(error);
}

bool dry_run_has_query(const QueryDesc *query) { return query == running.query; }

void dry_run_note_page(struct Cursor *cursor, Row *rows, int count) { running.foreseers.on_page(); }
