/* Runs the input of a ModifyTable or a LockRows node ahead, and locks its rows in batches.
 *
 * The executor locks each row when it gets there, which would take a request for each. So the buffer takes up to 1,000
 * results from the input, whatever its plan. lock_modes.c predicts their locks, and lock_rounds.c takes them. The node
 * then gets the results in their order, and judges each row itself.
 *
 * A buffer stays empty while the rows come already locked, as from a scan that locks its pages (lock_ahead.c).
 */

#include "lock_buffers.h"

#include "../transaction/statement.h"
#include "../write/unique_checks.h"
#include "correlated_locks.h"
#include "lock_modes.h"
#include "pending_changes.h"
#include "run_ahead.h"
#include "semi_join_locks.h"

#include "access/xact.h"
#include "executor/executor.h"

typedef enum { RUNNING_AHEAD_UNTESTED, RUNNING_AHEAD_HARMLESS, RUNNING_AHEAD_NOTICEABLE } RunningAhead;

struct LockingBuffer {
    RowBuffer rows;
    PlanState *root;
    PlanState *locker;
    RunningAhead running_ahead;
    int ended_changes;    /* As of that test. */
    bool expects_one_row; /* The planner does, and the input hasn't given that row yet. */
    int filling_count;    /* The number of rows that it is being filled with, or 0. */
    int width;
    RowLock *locks; /* `width` for each row. */
    int room;       /* The rows that `locks` has room for. */
    int released;   /* The node may get the rows before this position without a further round of locks. */
    Contention contention;
    ProjectionInfo **projections;
    PendingChanges pending;
    LockingBuffer *followed; /* The buffer of the node from run_ahead_follows, or NULL. */
    bool is_followed;        /* Then `last_key` has the key of the last row that the node has got. */
    Bytes last_key;
    /* A LockRows node that the plan may restart has at most one of these two. */
    CorrelatedLocks *correlated;
    SemiJoinLocks *semi_join;
    ForeseenLocks *foreseen;      /* NULL unless the node is the LockRows of a subquery. */
    bool is_in_run;               /* It has asked for a row since its last restart. */
    bool expects_batch;           /* The semi-join may want more than the row that the input is being asked for. */
    int wanted_count;             /* The semi-join is sure to ask for so many of the buffer's rows. */
    ExecProcNodeMtd next_of_node; /* The node's own function, if the semi-join has to see its results. */
};

static bool locks_rows(PlanState *node) {
    if (IsA(node, LockRowsState)) return ((LockRowsState *)node)->lr_arowMarks != NIL;
    return IsA(node, ModifyTableState) && ((ModifyTableState *)node)->operation != CMD_INSERT;
}

static RunningAhead test_running_ahead(LockingBuffer *buffer) {
    buffer->ended_changes = run_ahead_ended_changes(buffer->root);
    if (run_ahead_may_put_off_changes(buffer->root, buffer->rows.node)) return RUNNING_AHEAD_HARMLESS;
    PlanState *locker = run_ahead_follows(buffer->root, buffer->rows.node);
    if (!locker || lock_modes_width(locker) != 1) return RUNNING_AHEAD_NOTICEABLE;
    buffer->followed = (LockingBuffer *)row_buffer_of(outerPlanState(locker));
    buffer->followed->is_followed = true;
    return RUNNING_AHEAD_HARMLESS;
}

/* How many rows to buffer from the present one on. A statement of one row is spared the tests of its plan. */
static int rows_to_buffer(LockingBuffer *buffer) {
    if (buffer->expects_one_row || buffer->running_ahead == RUNNING_AHEAD_NOTICEABLE) return 1;
    int64 count = run_ahead_rows(buffer->root, buffer->rows.node, run_ahead_fetched_count(buffer->root));
    if (count > 1 && buffer->running_ahead == RUNNING_AHEAD_UNTESTED)
        buffer->running_ahead = test_running_ahead(buffer);
    return buffer->running_ahead == RUNNING_AHEAD_HARMLESS ? Min(count, BATCH_KEYS_MAX) : 1;
}

bool lock_buffer_is_filling(const LockingBuffer *buffer) { return buffer && buffer->filling_count > 0; }

bool lock_buffer_is_exploring(const LockingBuffer *buffer) {
    if (!buffer) return false;
    if (buffer->semi_join) return buffer->expects_batch || lock_buffer_is_filling(buffer);
    return correlated_locks_are_reading(buffer->correlated);
}

int lock_buffer_wanted_rows(LockingBuffer *buffer) {
    if (!buffer) return 1;
    return lock_buffer_is_filling(buffer) ? buffer->filling_count - buffer->rows.count : rows_to_buffer(buffer);
}

static TM_Result meet_pending_changes(Relation table, Row row, LockTupleMode mode) {
    PlanState *root = current_statement->plan;
    foreach_ptr(PlanState, node, lappend(list_copy(root->state->es_auxmodifytables), root)) {
        LockingBuffer *buffer = locks_rows(node) ? (LockingBuffer *)row_buffer_of(outerPlanState(node)) : NULL;
        TM_Result result = buffer ? pending_changes_meet(&buffer->pending, table, row, mode) : TM_Ok;
        if (result != TM_Ok) return result;
    }
    return TM_Ok;
}

static void predict_locks(RowBuffer *rows, TupleTableSlot *row) {
    LockingBuffer *buffer = (LockingBuffer *)rows;
    if (rows->count == 0) {
        buffer->room = Min(buffer->filling_count, FIRST_PAGE_ROWS);
        buffer->locks = palloc0_array(RowLock, buffer->room * buffer->width);
    } else if (rows->count == buffer->room) {
        buffer->locks = repalloc0_array(buffer->locks, RowLock, buffer->room * buffer->width,
                                        buffer->filling_count * buffer->width);
        buffer->room = buffer->filling_count;
    }
    RowLock *locks = buffer->locks + rows->count * buffer->width;
    lock_modes_predict(buffer->locker, row, &buffer->projections, locks);
    if (IsA(buffer->locker, ModifyTableState))
        buffer->pending = (PendingChanges){(ModifyTableState *)buffer->locker, rows->rows, buffer->locks,
                                           rows->count + 1, &buffer->projections};
    locks->steers = buffer->semi_join != NULL;
    if (buffer->semi_join && !semi_join_locks_want_more(buffer->semi_join, row)) rows->count_max = 0;
    /* The subquery may yet come to any other row, and must then find it changed. */
    if (buffer->followed && !(locks->row.value.data && bytes_equal(locks->row.key, buffer->followed->last_key)))
        rows->count_max = 0;
}

/* Fills the buffer from the row that the input has just given. False: the node is to get that row at once. */
static bool fill(LockingBuffer *buffer, TupleTableSlot *first) {
    if (buffer->expects_one_row) {
        buffer->expects_one_row = false;
        return false;
    }
    if (buffer->running_ahead == RUNNING_AHEAD_NOTICEABLE &&
        buffer->ended_changes != run_ahead_ended_changes(buffer->root))
        buffer->running_ahead = RUNNING_AHEAD_UNTESTED;
    if (buffer->running_ahead == RUNNING_AHEAD_NOTICEABLE) return false;
    if (!buffer->rows.is_wanted && !lock_modes_may_need_lock(buffer->locker, first)) return false;
    int count = buffer->semi_join ? semi_join_locks_begin_batch(buffer->semi_join) : rows_to_buffer(buffer);
    if (count == 1) return false;
    if (buffer->width == 0) buffer->width = lock_modes_width(buffer->locker);
    buffer->filling_count = count;
    bool is_nested = current_statement->meet_pending_changes != NULL;
    if (IsA(buffer->locker, ModifyTableState)) current_statement->meet_pending_changes = meet_pending_changes;
    row_buffer_fill(&buffer->rows, first, count, predict_locks);
    if (!is_nested) current_statement->meet_pending_changes = NULL;
    buffer->filling_count = buffer->released = buffer->pending.count = 0;
    buffer->wanted_count = buffer->rows.count;
    return true;
}

/* A newer version of a row may match other outer rows than the one that was read. */
static int lock_for_semi_join(LockingBuffer *buffer, ComingLocks coming) {
    int position = buffer->rows.position;
    if (position == buffer->wanted_count ||
        (position > 0 && row_locks_have_changed(coming.locks - coming.width, coming.width)))
        buffer->wanted_count =
            position + semi_join_locks_count_wanted(buffer->semi_join, buffer->rows.rows + position, coming.count);
    coming.count = buffer->wanted_count - position;
    coming.drops_lost = true;
    return lock_round_until_changed(coming, &buffer->contention, lock_modes_skips_held(buffer->locker));
}

/* Whether a change's round may lock anything. Each uncertain lock has a round that doesn't, even if a dry run has got it. */
static bool has_certain_lock(ComingLocks coming) {
    for (const RowLock *lock = coming.locks; lock < coming.locks + coming.count && !lock->is_uncertain; lock++) {
        if (lock->row.value.data) return true;
    }
    return false;
}

static void lock_next_rows(LockingBuffer *buffer) {
    int position = buffer->rows.position;
    ComingLocks coming = {buffer->locks + position * buffer->width, buffer->width, buffer->rows.count - position,
                          .is_changed = IsA(buffer->locker, ModifyTableState)};
    /* A unique key of an earlier row may have to wait, which PostgreSQL does before it locks later rows. */
    if (!coming.is_changed || has_certain_lock(coming)) claims_settle();
    /* After a refusal for lack of room, the smaller rounds must finish before this is tried again. */
    bool may_skip = buffer->contention.suspect_count == 0 && lock_modes_skips_held(buffer->locker);
    if (buffer->semi_join) buffer->released = position + lock_for_semi_join(buffer, coming);
    else if (may_skip && lock_round_skipping_held(coming)) buffer->released = buffer->rows.count;
    else buffer->released = position + lock_round_until_held(coming, &buffer->contention);
}

/* Whether the node would only ask for a result's row again, and then drop the result. A MERGE has an action for a
 * deleted row, and at REPEATABLE READ such a row is an error.
 *
 * A skipped row must not even reach the node. If its holder had ended meanwhile, the node would take that row, and a
 * LIMIT would then leave a later row locked, but not returned.
 */
static bool is_dropped(const LockingBuffer *buffer, int position) {
    bool is_merge =
        IsA(buffer->locker, ModifyTableState) && ((ModifyTableState *)buffer->locker)->operation == CMD_MERGE;
    for (int i = 0; i < buffer->width; i++) {
        const RowLock *lock = &buffer->locks[position * buffer->width + i];
        if (lock->verdict == ROW_IS_SKIPPED) return true;
        if (lock->verdict == ROW_IS_DELETED) return !is_merge && !IsolationUsesXactSnapshot();
        if (lock->verdict != ROW_IS_UNJUDGED || lock->is_uncertain || row_lock_is_missing(lock)) return false;
    }
    return false;
}

static TupleTableSlot *next_row(LockingBuffer *buffer) {
    RowBuffer *rows = &buffer->rows;
    for (;;) {
        if (row_buffer_is_empty(rows)) {
            /* With SKIP LOCKED, a scan would lock each row by itself, and the buffer would never fill. */
            buffer->expects_batch = buffer->semi_join && !buffer->expects_one_row &&
                                    lock_modes_skips_held(buffer->locker) &&
                                    semi_join_locks_begin_batch(buffer->semi_join) > 1;
            TupleTableSlot *first = row_buffer_pull(rows);
            if (first && buffer->correlated) correlated_locks_reach(buffer->correlated, first);
            if (!first || !fill(buffer, first)) return first;
        }
        if (rows->position == buffer->released) lock_next_rows(buffer);
        if (!is_dropped(buffer, rows->position)) return row_buffer_take(rows);
        rows->position++;
    }
}

static void note_last_key(LockingBuffer *buffer, TupleTableSlot *row) {
    if (buffer->last_key.data) pfree((char *)buffer->last_key.data);
    buffer->last_key = NO_BYTES;
    RowLock lock = {0};
    scratch_begin();
    lock_modes_predict(buffer->locker, row, NULL, &lock);
    if (lock.row.value.data) buffer->last_key = bytes_copy(buffer->locker->state->es_query_cxt, lock.row.key);
    scratch_end();
}

/* A semi-join may restart the node while the buffer has rows for its coming outer rows. */
static void end_run(Datum argument) {
    LockingBuffer *buffer = (LockingBuffer *)DatumGetPointer(argument);
    buffer->is_in_run = false;
    if (!buffer->semi_join) return;
    semi_join_locks_restart(buffer->semi_join);
    row_buffer_discard(&buffer->rows);
}

/* PostgreSQL calls the callbacks of a node's context once, when it restarts the node or ends the plan. */
static void begin_run(LockingBuffer *buffer) {
    buffer->is_in_run = true;
    PlanState *node = buffer->locker;
    if (!node->ps_ExprContext) ExecAssignExprContext(node->state, node);
    RegisterExprContextCallback(node->ps_ExprContext, end_run, PointerGetDatum(buffer));
    if (buffer->correlated) correlated_locks_begin_run(buffer->correlated);
}

static void note_request(LockingBuffer *buffer) {
    bool is_foreseen = foreseen_locks_note_request(buffer->foreseen, buffer->locker);
    if (buffer->correlated && !is_foreseen) correlated_locks_note_request(buffer->correlated);
}

static TupleTableSlot *next_locked(PlanState *input) {
    LockingBuffer *buffer = (LockingBuffer *)row_buffer_of(input);
    if (!buffer) elog(ERROR, "a node that locks rows has lost its buffer");
    if (correlated_locks_are_reading(buffer->correlated)) return row_buffer_pull(&buffer->rows);
    bool was_empty = row_buffer_is_empty(&buffer->rows);
    uint32 lock_calls = transaction_lock_calls();
    if (!buffer->is_in_run && (buffer->correlated || buffer->semi_join)) begin_run(buffer);
    TupleTableSlot *row = next_row(buffer);
    if (row && buffer->foreseen) foreseen_locks_count_row(buffer->foreseen);
    /* Further requests for a buffer's rows are due to held rows, against which a dry run doesn't help. */
    if (row && buffer->foreseen && was_empty &&
        lock_modes_lacked_lock((LockRowsState *)buffer->locker, row, lock_calls))
        note_request(buffer);
    if (row && buffer->is_followed) note_last_key(buffer, row);
    return row;
}

static TupleTableSlot *next_for_semi_join(PlanState *node) {
    LockingBuffer *buffer = (LockingBuffer *)row_buffer_of(outerPlanState(node));
    if (!buffer) elog(ERROR, "a node that locks rows has lost its buffer");
    TupleTableSlot *row = buffer->next_of_node(node);
    if (!TupIsNull(row)) semi_join_locks_note_result(buffer->semi_join, row);
    return row;
}

static void expect_runs(LockingBuffer *buffer, LockRowsState *node) {
    buffer->semi_join = semi_join_locks_create(buffer->root, node);
    if (buffer->semi_join) {
        buffer->next_of_node = node->ps.ExecProcNodeReal;
        node->ps.ExecProcNodeReal = next_for_semi_join;
    } else if (node->ps.plan->extParam) {
        buffer->correlated = correlated_locks_create(buffer->root, node);
    }
}

LockingBuffer *lock_buffer_create(PlanState *root, PlanState *node, List **foreseen) {
    if (!locks_rows(node)) return NULL;
    PlanState *input = outerPlanState(node);
    LockingBuffer *buffer = row_buffer_create(input, sizeof(LockingBuffer));
    buffer->root = root;
    buffer->locker = node;
    buffer->expects_one_row = input->plan->plan_rows <= 1;
    row_buffer_attach(&buffer->rows, next_locked);
    if (!IsA(node, LockRowsState) || node == root) return buffer;
    expect_runs(buffer, (LockRowsState *)node);
    buffer->foreseen = foreseen_locks_of(root, node, foreseen);
    return buffer;
}
