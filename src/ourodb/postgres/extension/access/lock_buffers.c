/* Runs the input of a ModifyTable or a LockRows node ahead, and locks its rows in batches.
 *
 * The executor locks each row when it gets there, which would take a request for each. So the buffer takes up to 1,000
 * results from the input, whatever its plan. lock_modes.c predicts their locks, and lock_rounds.c takes them. The node
 * then gets the results in their order, and judges each row itself.
 *
 * A buffer stays empty while the rows come already locked, as from a scan that locks its pages (lock_ahead.c).
 */

#include "lock_buffers.h"

#include "../write/unique_checks.h"
#include "lock_modes.h"
#include "lock_order.h"
#include "run_ahead.h"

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
    LockingBuffer *followed; /* The buffer of the node from run_ahead_follows, or NULL. */
    bool is_followed;        /* Then `last_key` has the key of the last row that the node has got. */
    Bytes last_key;
};

static bool locks_rows(PlanState *node) {
    if (IsA(node, LockRowsState)) return ((LockRowsState *)node)->lr_arowMarks != NIL;
    return IsA(node, ModifyTableState) && ((ModifyTableState *)node)->operation != CMD_INSERT;
}

bool lock_buffer_keeps_order(const LockingBuffer *buffer) {
    return buffer && lock_order_is_strict(buffer->root, buffer->locker);
}

static RunningAhead test_running_ahead(LockingBuffer *buffer) {
    buffer->ended_changes = run_ahead_ended_changes(buffer->root);
    if (lock_buffer_keeps_order(buffer)) return RUNNING_AHEAD_NOTICEABLE;
    if (run_ahead_is_harmless(buffer->root, buffer->rows.node)) return RUNNING_AHEAD_HARMLESS;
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

int lock_buffer_wanted_rows(LockingBuffer *buffer) {
    if (!buffer) return 1;
    return lock_buffer_is_filling(buffer) ? buffer->filling_count - buffer->rows.count : rows_to_buffer(buffer);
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
    int count = rows_to_buffer(buffer);
    if (count == 1) return false;
    if (buffer->width == 0) buffer->width = lock_modes_width(buffer->locker);
    buffer->filling_count = count;
    row_buffer_fill(&buffer->rows, first, count, predict_locks);
    buffer->filling_count = buffer->released = 0;
    return true;
}

/* Whether a change's round may lock anything. Each uncertain lock has a round that doesn't. */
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
    if (may_skip && lock_round_skipping_held(coming)) buffer->released = buffer->rows.count;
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
            TupleTableSlot *first = row_buffer_pull(rows);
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

static TupleTableSlot *next_locked(PlanState *input) {
    LockingBuffer *buffer = (LockingBuffer *)row_buffer_of(input);
    if (!buffer) elog(ERROR, "a node that locks rows has lost its buffer");
    TupleTableSlot *row = next_row(buffer);
    if (row && buffer->is_followed) note_last_key(buffer, row);
    return row;
}

LockingBuffer *lock_buffer_create(PlanState *root, PlanState *node) {
    if (!locks_rows(node)) return NULL;
    PlanState *input = outerPlanState(node);
    LockingBuffer *buffer = row_buffer_create(input, sizeof(LockingBuffer));
    buffer->root = root;
    buffer->locker = node;
    buffer->expects_one_row = input->plan->plan_rows <= 1;
    row_buffer_attach(&buffer->rows, next_locked);
    return buffer;
}
