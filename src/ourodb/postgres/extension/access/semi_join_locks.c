/* Foresees how far a nested loop reads a locking subquery, as for WHERE id IN (SELECT ... FOR UPDATE).
 *
 * For each outer row, the join reads the subquery from its start up to the first match. So PostgreSQL locks the rows up
 * to the last of these matches. This keeps the coming outer rows that have no match yet, and the subquery is wanted for
 * as long as one of them is left.
 */

#include "semi_join_locks.h"

#include "lock_modes.h"
#include "locking_runs.h"
#include "look_ahead.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

struct SemiJoinLocks {
    PlanState *root;
    LockRowsState *node;
    NestLoopState *join;
    bool is_refused;
    Tuplestorestate *results; /* What the node has returned since its start. */
    MemoryContext memory;     /* Holds the rest. */
    LockingRun run;
    RunMatcher matcher;
    NullableDatum **unmatched; /* An array for each of the run's columns. */
    int unmatched_count;
};

static bool leads_to(PlanState *step, PlanState *node) {
    while (step && step != node) {
        if (IsA(step, SubqueryScanState)) step = ((SubqueryScanState *)step)->subplan;
        else if (IsA(step, MaterialState) || IsA(step, LimitState) || IsA(step, ResultState))
            step = outerPlanState(step);
        else return false;
    }
    return step != NULL;
}

static bool find_join(PlanState *node, SemiJoinLocks *locks) {
    check_stack_depth();
    if (!IsA(node, NestLoopState) || !leads_to(innerPlanState(node), &locks->node->ps))
        return planstate_tree_walker(node, find_join, locks);
    locks->join = (NestLoopState *)node;
    return true;
}

SemiJoinLocks *semi_join_locks_create(PlanState *root, LockRowsState *node) {
    SemiJoinLocks found = {.root = root, node};
    if (!find_join(root, &found)) return NULL;
    NestLoop *plan = (NestLoop *)found.join->js.ps.plan;
    if (plan->nestParams || !plan->join.joinqual || (!found.join->js.single_match && plan->join.jointype != JOIN_ANTI))
        return NULL;
    found.results = tuplestore_begin_heap(false, false, work_mem);
    found.memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB semi-join", ALLOCSET_DEFAULT_SIZES);
    return memcpy(palloc_object(SemiJoinLocks), &found, sizeof found);
}

void semi_join_locks_restart(SemiJoinLocks *locks) {
    tuplestore_clear(locks->results);
    locks->unmatched_count = 0;
}

bool semi_join_locks_want_more(SemiJoinLocks *locks, TupleTableSlot *row) {
    CHECK_FOR_INTERRUPTS();
    for (int position = locks->unmatched_count - 1; position >= 0; position--) {
        if (!run_matcher_test(locks->matcher, locks->unmatched, position, row)) continue;
        locks->unmatched_count--;
        for (int i = 0; i < list_length(locks->run.columns); i++)
            locks->unmatched[i][position] = locks->unmatched[i][locks->unmatched_count];
    }
    return locks->unmatched_count > 0;
}

/* The row may have passed the buffer, or have come in another version. */
void semi_join_locks_note_result(SemiJoinLocks *locks, TupleTableSlot *row) {
    if (locks->is_refused) return;
    tuplestore_puttupleslot(locks->results, row);
    semi_join_locks_want_more(locks, row);
}

/* Takes the join's present outer row, and the coming ones. A run that starts the node anew may find a row free that this
 * one has skipped, and end there.
 */
static void take_outer_rows(SemiJoinLocks *locks, Caller *caller) {
    caller->keys = locks->run.columns;
    bool may_differ = !locks->run.keeps_rows && lock_modes_may_skip(locks->node);
    Coming coming = may_differ ? (Coming){.count = 0} : look_ahead_surely(locks->root, caller, false);
    locks->unmatched = palloc_array(NullableDatum *, list_length(caller->keys));
    foreach_node(Var, column, caller->keys) {
        int i = foreach_current_index(column);
        NullableDatum *values = locks->unmatched[i] = palloc_array(NullableDatum, coming.count + 1);
        if (coming.count > 0) memcpy(values, coming.columns[i], coming.count * sizeof(NullableDatum));
        NullableDatum *present = &values[coming.count];
        present->value =
            slot_getattr(locks->join->js.ps.ps_ExprContext->ecxt_outertuple, column->varattno, &present->isnull);
        if (!present->isnull)
            present->value = datumCopy(present->value, get_typbyval(column->vartype), get_typlen(column->vartype));
    }
    locks->unmatched_count = coming.count + 1;
}

static void drop_matched_rows(SemiJoinLocks *locks) {
    TupleTableSlot *result = MakeSingleTupleTableSlot(ExecGetResultType(&locks->node->ps), &TTSOpsMinimalTuple);
    tuplestore_rescan(locks->results);
    while (tuplestore_gettupleslot(locks->results, true, false, result) && semi_join_locks_want_more(locks, result)) {
    }
    ExecDropSingleTupleTableSlot(result);
}

/* A match that can fail must meet no row before its turn. */
static bool find_unmatched_rows(SemiJoinLocks *locks) {
    PlanState *join = &locks->join->js.ps;
    Caller caller = {join, .input = outerPlanState(join), .condition = (Expr *)makeBoolConst(true, false)};
    caller.starts_scan = true;
    if (!locking_run_describe(&caller, locks->node, &locks->run) || contain_leaked_vars((Node *)locks->run.match) ||
        !locking_input_is_plain(locks->node, NULL) ||
        !locking_early_is_exact(locks->root, &caller, locks->node, &locks->run))
        return false;
    locks->matcher = run_matcher_create(&locks->run, join->state);
    take_outer_rows(locks, &caller);
    if (locks->unmatched_count > 1) drop_matched_rows(locks);
    return true;
}

int semi_join_locks_begin_batch(SemiJoinLocks *locks) {
    if (!locks->is_refused && locks->unmatched_count == 0) {
        MemoryContextReset(locks->memory);
        MemoryContext caller = MemoryContextSwitchTo(locks->memory);
        locks->is_refused = !find_unmatched_rows(locks);
        MemoryContextSwitchTo(caller);
    }
    if (locks->is_refused) return 1;
    return Max(1, Min(locks->run.rows_max - tuplestore_tuple_count(locks->results), BATCH_KEYS_MAX));
}

int semi_join_locks_count_wanted(SemiJoinLocks *locks, MinimalTuple *rows, int count) {
    locks->unmatched_count = 0;
    int count_max = semi_join_locks_begin_batch(locks);
    TupleTableSlot *row = MakeSingleTupleTableSlot(ExecGetResultType(&locks->node->ps), &TTSOpsMinimalTuple);
    int wanted = 1;
    while (wanted < Min(count, count_max) &&
           semi_join_locks_want_more(locks, ExecStoreMinimalTuple(rows[wanted - 1], row, false)))
        wanted++;
    ExecDropSingleTupleTableSlot(row);
    return wanted;
}
