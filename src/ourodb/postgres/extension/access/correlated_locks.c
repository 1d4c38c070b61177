/* Locks the rows of a subquery's coming runs, such as those of EXISTS (SELECT FROM b WHERE b.id = a.b FOR UPDATE).
 *
 * A lock buffer sees only one run, which often has one row. So this takes the parameters of the coming runs from the
 * subquery's caller, and reads the input of the LockRows node for each, as far as that run is sure to (locking_runs.h).
 * Nothing above that node runs early. The executor then makes each run as usual, and finds its rows locked.
 */

#include "correlated_locks.h"

#include "../write/unique_checks.h"
#include "lock_modes.h"
#include "locking_runs.h"
#include "look_ahead.h"
#include "row_buffers.h"
#include "run_ahead.h"

#include "access/relscan.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

enum {
    /* Each run is read twice. Beyond so many rows, that costs more than the request that it saves. */
    RUN_ROWS_MAX = 10000,
    /* After a look that has found fewer rows, the next comes only after a pause, which doubles up to so many runs. */
    PAYING_ROWS_MIN = BOUND(8, 2),
    PAUSE_RUNS_MAX = 64,
    /* The input's scan misses the cache once, and then fetches the rows of its coming searches. */
    FETCHING_RUNS = 2,
    /* A look for so many results is worth a fetch of its own. */
    RENEWING_RESULTS_MIN = BOUND(256, 4),
};

struct CorrelatedLocks {
    PlanState *root;
    LockRowsState *node;
    bool is_reading;
    bool has_failed; /* A coming run is going to raise an error. */
    int runs_left;   /* Until the next look at the coming runs. */
    int pause_runs;
    bool has_requested; /* A row has taken a request since the last look. */
    MemoryContext memory;
    ComingLocks coming; /* For the rows of those runs. */
    int position;       /* The row that the node has last got. */
    int released;       /* The rows before this position need no further round of locks. */
    Contention contention;
};

/* The coming runs. The columns have the parameters' values, and then those for the run's match. */
typedef struct {
    LockingRun each;
    List *numbers; /* Of the parameters. */
    Bitmapset *parameters;
    Coming values;
    bool meets_changes;
    /* Below a LIMIT, a join is sure to be asked for so many results. Else ALL_ROWS, and each run is made in full. */
    int64 wanted_results;
    int64 results_max;   /* Of one run. */
    bool gives_a_result; /* A run may do so even without a row. */
} ComingRuns;

CorrelatedLocks *correlated_locks_create(PlanState *root, LockRowsState *node) {
    CorrelatedLocks *locks = palloc_object(CorrelatedLocks);
    /* A statement of one row is spared the tests of its plan. */
    *locks = (CorrelatedLocks){root, node, .runs_left = 1};
    return locks;
}

bool correlated_locks_are_reading(const CorrelatedLocks *locks) { return locks && locks->is_reading; }

static Oid type_of_parameter(EState *state, int number) {
    return list_nth_oid(state->es_plannedstmt->paramExecTypes, number);
}

/* The others only tell nodes to restart. */
static List *parameters_with_values(PlanState *node) {
    List *parameters = NIL;
    for (int number = -1; (number = bms_next_member(node->plan->extParam, number)) >= 0;) {
        Oid type = type_of_parameter(node->state, number);
        if (!OidIsValid(type)) continue;
        Param *parameter = makeNode(Param);
        parameter->paramkind = PARAM_EXEC;
        parameter->paramid = number;
        parameter->paramtype = type;
        parameter->paramtypmod = -1;
        parameters = lappend(parameters, parameter);
    }
    return parameters;
}

static bool reads_many_rows(PlanState *node, void *context) {
    if (IsA(node, SeqScanState)) return ((ScanState *)node)->ss_currentRelation->rd_rel->reltuples > RUN_ROWS_MAX;
    if (IsA(node, FunctionScanState)) return node->plan->plan_rows > RUN_ROWS_MAX;
    if ((IsA(node, SortState) || IsA(node, HashState) || IsA(node, MaterialState) || IsA(node, AggState)) &&
        outerPlan(node->plan)->plan_rows > RUN_ROWS_MAX)
        return true;
    return planstate_tree_walker(node, reads_many_rows, context);
}

/* The locks have to keep the order of the runs. */
static bool begins_with_present_run(const ComingRuns *runs, EState *state) {
    foreach_int(number, runs->numbers) {
        const ParamExecData *present = &state->es_param_exec_vals[number];
        NullableDatum first = runs->values.columns[foreach_current_index(number)][0];
        Oid type = type_of_parameter(state, number);
        if (first.isnull != present->isnull) return false;
        if (!first.isnull && !datum_image_eq(first.value, present->value, get_typbyval(type), get_typlen(type)))
            return false;
    }
    return true;
}

static void expect_results(PlanState *root, NestLoopState *join, ComingRuns *runs) {
    runs->wanted_results = run_ahead_rows(root, &join->js.ps, run_ahead_fetched_count(root));
    runs->results_max = results_of_outer_row_max(join);
    runs->gives_a_result = join->js.jointype != JOIN_INNER && join->js.jointype != JOIN_SEMI;
}

static bool find_runs(CorrelatedLocks *locks, ComingRuns *runs) {
    PlanState *node = &locks->node->ps;
    /* A scrollable cursor may be going backward, and then never comes to the caller's later rows. */
    if (node->state->es_top_eflags & EXEC_FLAG_BACKWARD) return false;
    List *parameters = parameters_with_values(node);
    Caller caller = caller_of(locks->root, node, parameters);
    if (!caller.node || !locking_run_describe(&caller, locks->node, &runs->each)) return false;
    /* Memoize answers a second run without the node, which so never asks again for a row that it has skipped. */
    if (runs->each.keeps_rows && lock_modes_may_skip(locks->node)) return false;
    List *keys = NIL;
    foreach_ptr(Node, key, caller.keys) {
        Param *parameter = list_nth(parameters, foreach_current_index(key));
        if (IsA(key, Const)) continue;
        keys = lappend(keys, key);
        runs->numbers = lappend_int(runs->numbers, parameter->paramid);
        runs->parameters = bms_add_member(runs->parameters, parameter->paramid);
    }
    if (!keys || !locking_input_is_plain(locks->node, runs->parameters) || reads_many_rows(node, NULL) ||
        !locking_early_is_exact(locks->root, &caller, locks->node, &runs->each))
        return false;
    caller.keys = list_concat(keys, runs->each.columns);
    runs->meets_changes = locking_meets_changes(locks->root, locks->node);
    if (!caller.subquery) expect_results(locks->root, (NestLoopState *)caller.node, runs);
    if (runs->wanted_results == 1) return false;
    if (runs->wanted_results != ALL_ROWS) runs->values = look_ahead_in_turn(locks->root, &caller);
    if (runs->values.count == 0)
        runs->values = look_ahead_surely(locks->root, &caller, !lock_modes_may_skip(locks->node));
    return runs->values.count > 1 && begins_with_present_run(runs, node->state);
}

/* A join in the input may have run ahead. */
static bool discard_rows(PlanState *node, void *context) {
    RowBuffer *buffer = row_buffer_of(node);
    if (buffer) row_buffer_discard(buffer);
    return planstate_tree_walker(node, discard_rows, context);
}

static void restart(PlanState *input, Bitmapset *parameters) {
    discard_rows(input, NULL);
    /* The set of changed parameters belongs to the node. */
    MemoryContext caller = MemoryContextSwitchTo(input->state->es_query_cxt);
    UpdateChangedParamSet(input, parameters);
    ExecReScan(input);
    MemoryContextSwitchTo(caller);
}

/* Nodes take their memory from the current context, as it is in the executor. */
static TupleTableSlot *next_input(PlanState *input) {
    MemoryContext caller = MemoryContextSwitchTo(input->state->es_query_cxt);
    TupleTableSlot *row = ExecProcNode(input);
    MemoryContextSwitchTo(caller);
    return TupIsNull(row) ? NULL : row;
}

/* Whether a run has no other row to go on with, if this one turns out changed. */
static bool is_only_row(PlanState *input) {
    if (!IsA(input, IndexScanState)) return false;
    const Search *search = &((Cursor *)((IndexScanState *)input)->iss_ScanDesc->opaque)->search;
    return search->is_of_points && search->count == 1;
}

/* Whether the statement may have changed the last row by its run's turn, since it holds that row by then. */
static bool repeats_row(const ComingLocks *coming) {
    const RowLock *last = &coming->locks[coming->count - 1];
    for (const RowLock *lock = coming->locks; lock < last; lock++) {
        if (bytes_equal(lock->row.key, last->row.key)) return true;
    }
    return !row_lock_is_missing(last);
}

/* Reads at most `rows_max` rows. False: no later run may be locked now. */
static bool read_run(CorrelatedLocks *locks, const ComingRuns *runs, int run, RunMatcher matcher, int64 rows_max) {
    PlanState *input = outerPlanState(locks->node);
    ComingLocks *coming = &locks->coming;
    foreach_int(number, runs->numbers) {
        NullableDatum value = runs->values.columns[foreach_current_index(number)][run];
        input->state->es_param_exec_vals[number] = (ParamExecData){NULL, value.value, value.isnull};
    }
    restart(input, runs->parameters);
    bool may_wait = !lock_modes_skips_held(&locks->node->ps);
    for (int64 count = 0; count < rows_max; count++) {
        if (coming->count == BATCH_KEYS_MAX) return false;
        TupleTableSlot *row = next_input(input);
        if (!row) break;
        RowLock *lock = &coming->locks[coming->count * coming->width];
        MemoryContext caller = MemoryContextSwitchTo(locks->memory);
        lock_modes_predict(&locks->node->ps, row, NULL, lock);
        MemoryContextSwitchTo(caller);
        coming->count++;
        /* If the row has changed, the run may end sooner. Or it may wait for another, and must not hold later runs' then. */
        bool may_go_on = may_wait && runs->each.rows_max != ALL_ROWS && row_lock_is_missing(lock);
        lock->steers = (runs->each.match || may_go_on) && !is_only_row(input);
        /* The same holds if the run skips a row that its own statement has changed. */
        if (may_wait && runs->meets_changes && runs->each.rows_max != ALL_ROWS && !is_only_row(input) &&
            repeats_row(coming))
            return false;
        if (runs->each.match && run_matcher_test(matcher, runs->values.columns + list_length(runs->numbers), run, row))
            break;
    }
    return true;
}

/* The most results of a run for which so many rows were read. A row that turns out held or changed only lowers the count,
 * since the run either has no further row, or is bounded by its own LIMIT.
 */
static int64 results_of_run_max(const ComingRuns *runs, int row_count) {
    return runs->each.aggregates ? runs->results_max : Min(runs->results_max, Max(row_count, runs->gives_a_result));
}

/* A scan fetches for the searches that follow the caller's present row. So it can't help a later run that misses. */
static void read_runs(CorrelatedLocks *locks, const ComingRuns *runs) {
    RunMatcher matcher = run_matcher_create(&runs->each, locks->node->ps.state);
    int64 wanted = runs->wanted_results;
    /* Below a LIMIT no buffer keeps the fetches in step with the looks, and each fetch's end would cut a look in two. */
    if (wanted != ALL_ROWS && Min(wanted, runs->values.count) >= RENEWING_RESULTS_MIN)
        look_ahead_renew_batches(outerPlanState(locks->node));
    for (int run = 0; run < runs->values.count && wanted > 0; run++) {
        uint32 requests = gateway_request_count();
        int earlier_count = locks->coming.count;
        int64 rows_max = wanted >= runs->results_max ? runs->each.rows_max : Min(runs->each.rows_max, wanted);
        if (!read_run(locks, runs, run, matcher, rows_max)) return;
        locks->runs_left = run;
        if (wanted != ALL_ROWS) wanted -= results_of_run_max(runs, locks->coming.count - earlier_count);
        if (run >= FETCHING_RUNS && gateway_request_count() != requests) return;
    }
}

static void mark_as_changed(PlanState *node, Bitmapset *parameters) {
    MemoryContext caller = MemoryContextSwitchTo(node->state->es_query_cxt);
    node->chgParam = bms_add_members(node->chgParam, parameters);
    MemoryContextSwitchTo(caller);
}

/* An error may leave a node with a part of the rows that it keeps for its next runs. It drops them if its child has a
 * changed parameter.
 */
static bool forget_kept_rows(PlanState *node, Bitmapset *parameters) {
    mark_as_changed(node, parameters);
    return planstate_tree_walker(node, forget_kept_rows, parameters);
}

/* A Materialize would go on where its child has stopped, and so miss the rows that a restart discards from buffers. */
static bool forget_unfinished_rows(PlanState *node, Bitmapset *parameters) {
    if (IsA(node, MaterialState) && !((MaterialState *)node)->eof_underlying)
        mark_as_changed(outerPlanState(node), parameters);
    return planstate_tree_walker(node, forget_unfinished_rows, parameters);
}

typedef struct {
    PlanState *node;
    bool had_outer_rows; /* By that, a hash join chooses the side that it reads first. */
    Instrumentation counts;
} SavedState;

static bool save_state(PlanState *node, List **saved) {
    SavedState *one = palloc_object(SavedState);
    *one = (SavedState){.node = node, IsA(node, HashJoinState) && ((HashJoinState *)node)->hj_OuterNotEmpty};
    if (node->instrument) one->counts = *node->instrument;
    *saved = lappend(*saved, one);
    return planstate_tree_walker(node, save_state, saved);
}

static void restore_state(const SavedState *saved) {
    if (saved->node->instrument) *saved->node->instrument = saved->counts;
    if (IsA(saved->node, HashJoinState)) ((HashJoinState *)saved->node)->hj_OuterNotEmpty = saved->had_outer_rows;
}

/* Leaves the input as it was, also for EXPLAIN. The run that meets an error here raises it in its turn. */
static void read_early(CorrelatedLocks *locks, const ComingRuns *runs) {
    PlanState *input = outerPlanState(locks->node);
    ParamExecData *values = input->state->es_param_exec_vals;
    ParamExecData *present = palloc_array(ParamExecData, list_length(runs->numbers));
    foreach_int(number, runs->numbers) present[foreach_current_index(number)] = values[number];
    List *saved = NIL;
    save_state(input, &saved);
    MemoryContext caller = CurrentMemoryContext;
    locks->is_reading = true;
    PG_TRY();
    {
        read_runs(locks, runs);
    }
    PG_CATCH();
    {
        error_catch_early(caller);
        locks->has_failed = true;
    }
    PG_END_TRY();
    locks->is_reading = false;
    ctids_confirm();
    foreach_int(number, runs->numbers) values[number] = present[foreach_current_index(number)];
    foreach_ptr(SavedState, one, saved) restore_state(one);
    if (locks->has_failed) forget_kept_rows(input, runs->parameters);
    else forget_unfinished_rows(input, runs->parameters);
    restart(input, runs->parameters);
}

static void lock_next_rows(CorrelatedLocks *locks) {
    ComingLocks rest = locks->coming;
    rest.locks += locks->position * rest.width;
    rest.count -= locks->position;
    claims_settle();
    locks->released =
        locks->position + lock_round_until_changed(rest, &locks->contention, lock_modes_skips_held(&locks->node->ps));
}

static void look_at_runs(CorrelatedLocks *locks) {
    ComingRuns runs = {.wanted_results = ALL_ROWS};
    locks->coming.count = locks->position = locks->released = 0;
    /* An error that is dropped here must not be the duplicate of an earlier row. */
    claims_settle();
    if (!find_runs(locks, &runs)) return;
    if (!locks->memory)
        locks->memory =
            AllocSetContextCreate(locks->node->ps.state->es_query_cxt, "OuroDB coming runs", ALLOCSET_DEFAULT_SIZES);
    MemoryContextReset(locks->memory);
    locks->coming.width = lock_modes_width(&locks->node->ps);
    locks->coming.locks = MemoryContextAllocZero(locks->memory, BATCH_KEYS_MAX * locks->coming.width * sizeof(RowLock));
    locks->contention.suspect_count = 0;
    read_early(locks, &runs);
    if (locks->coming.count > 0) lock_next_rows(locks);
}

void correlated_locks_begin_run(CorrelatedLocks *locks) {
    if (locks->has_failed) return;
    if (locks->runs_left > 0) {
        locks->runs_left--;
        return;
    }
    /* A look settles the statement's claims, which takes a request. After a useless one, that pays only if the rows don't
     * come locked already, as they do after a dry run.
     */
    if (locks->pause_runs > 0 && !locks->has_requested) return;
    locks->has_requested = false;
    scratch_begin();
    look_at_runs(locks);
    scratch_end();
    if (locks->coming.count >= PAYING_ROWS_MIN) {
        locks->pause_runs = 0;
    } else {
        locks->runs_left = Max(locks->runs_left, locks->pause_runs);
        locks->pause_runs = Min(2 * locks->pause_runs + 1, PAUSE_RUNS_MAX);
    }
}

void correlated_locks_note_request(CorrelatedLocks *locks) { locks->has_requested = true; }

/* Returns the position of the next foreseen row that has the same keys as this one, or -1. */
static int position_of(const CorrelatedLocks *locks, TupleTableSlot *row) {
    int width = locks->coming.width;
    RowLock *sought = palloc0_array(RowLock, width);
    lock_modes_predict(&locks->node->ps, row, NULL, sought);
    for (int position = locks->position; position < locks->coming.count; position++) {
        const RowLock *foreseen = &locks->coming.locks[position * width];
        int same = 0;
        while (same < width && bytes_equal(foreseen[same].row.key, sought[same].row.key)) same++;
        if (same == width) return position;
    }
    return -1;
}

void correlated_locks_reach(CorrelatedLocks *locks, TupleTableSlot *row) {
    if (locks->coming.count == 0 || !lock_modes_may_need_lock(&locks->node->ps, row)) return;
    scratch_begin();
    int position = position_of(locks, row);
    scratch_end();
    if (position >= 0) locks->position = position;
    if (position >= locks->released) lock_next_rows(locks);
    /* Memoize spares the node some of the runs that were counted. */
    if (position < 0 && locks->released == locks->coming.count && locks->pause_runs == 0 &&
        !lock_modes_may_skip(locks->node))
        locks->runs_left = 0;
}
