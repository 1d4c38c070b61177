/* Runs a plan's node ahead of its parent, and keeps its rows.
 *
 * The node may fail at row 900, while the parent would have failed or waited at row 3. So the buffer keeps the node's
 * error, and raises it when the parent asks for that row.
 */

#include "row_buffers.h"

#include "../base/bounds.h"
#include "../transaction/ctids.h"
#include "../write/unique_checks.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/lwlock.h"
#include "utils/memutils.h"

static dlist_head buffers = DLIST_STATIC_INIT(buffers);

static void forget_buffer(void *buffer) { dlist_delete(&((RowBuffer *)buffer)->link); }

void *row_buffer_create(PlanState *node, Size size) {
    MemoryContext memory = node->state->es_query_cxt;
    RowBuffer *buffer = MemoryContextAllocZero(memory, size);
    buffer->node = node;
    buffer->on_free = (MemoryContextCallback){.func = forget_buffer, .arg = buffer};
    MemoryContextRegisterResetCallback(memory, &buffer->on_free);
    dlist_push_head(&buffers, &buffer->link);
    return buffer;
}

RowBuffer *row_buffer_of(const PlanState *node) {
    dlist_iter each;
    dlist_foreach(each, &buffers) {
        RowBuffer *buffer = dlist_container(RowBuffer, link, each.cur);
        if (buffer->node == node) return buffer;
    }
    return NULL;
}

void row_buffer_attach(RowBuffer *buffer, ExecProcNodeMtd stand_in) {
    buffer->own_function = buffer->node->ExecProcNode;
    buffer->node->ExecProcNode = buffer->stand_in = stand_in;
}

void row_buffer_detach(RowBuffer *buffer) { buffer->node->ExecProcNode = buffer->own_function; }

bool row_buffer_want(RowBuffer *buffer) {
    bool is_news = !buffer->is_wanted && buffer->position == 0;
    buffer->is_wanted = true;
    return is_news;
}

/* At its first call, a node's function installs its successor, and thereby overwrites the stand-in. */
static TupleTableSlot *run_node(RowBuffer *buffer) {
    TupleTableSlot *row = buffer->own_function(buffer->node);
    if (buffer->node->ExecProcNode != buffer->stand_in) row_buffer_attach(buffer, buffer->stand_in);
    return TupIsNull(row) ? NULL : row;
}

TupleTableSlot *row_buffer_pull(RowBuffer *buffer) {
    Assert(row_buffer_is_empty(buffer));
    buffer->position = buffer->count = 0;
    if (buffer->error) ReThrowError(buffer->error);
    if (!buffer->has_ended) return run_node(buffer);
    /* If the parent asks again, it has restarted the node. */
    buffer->has_ended = false;
    return NULL;
}

/* Most buffers never hold a row, so this waits for the first. The parent's expressions were compiled for the node's
 * kind of slot.
 */
static void make_room(RowBuffer *buffer) {
    PlanState *node = buffer->node;
    MemoryContext caller = MemoryContextSwitchTo(node->state->es_query_cxt);
    bool is_fixed;
    const TupleTableSlotOps *kind = ExecGetResultSlotOps(node, &is_fixed);
    buffer->slot = ExecInitExtraTupleSlot(node->state, ExecGetResultType(node), is_fixed ? kind : &TTSOpsMinimalTuple);
    buffer->memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB row buffer", ALLOCSET_DEFAULT_SIZES);
    buffer->rows = palloc_array(MinimalTuple, BATCH_KEYS_MAX);
    MemoryContextSwitchTo(caller);
}

static void add_rows(RowBuffer *buffer, TupleTableSlot *row, RowObserver observe) {
    for (Size bytes = 0; row; row = run_node(buffer)) {
        /* Once a scan is asked for its next row, it would discard this row's ctid as rejected (pipelines.h). */
        ctids_confirm();
        MemoryContext caller = MemoryContextSwitchTo(buffer->memory);
        if (observe) observe(buffer, row);
        buffer->rows[buffer->count] = ExecCopySlotMinimalTuple(row);
        bytes += buffer->rows[buffer->count++]->t_len;
        MemoryContextSwitchTo(caller);
        if (buffer->count >= buffer->count_max || bytes >= ROW_BUFFER_BYTES) return;
    }
    buffer->has_ended = true;
}

/* An error may leave the backend with the rights of a table's or a function's owner, until the abort. */
static bool has_other_rights(void) {
    Oid user;
    int security_context;
    GetUserIdAndSecContext(&user, &security_context);
    return user != current_statement->user || security_context != current_statement->security_context;
}

/* A function in SQL or a procedural language leaves its settings and its level of SPI behind, which only an abort
 * removes. Such a function adds a line to the error's context, and that tells its errors from those of the plan.
 */
ErrorData *error_catch_early(MemoryContext memory) {
    if (!error_is_about_a_row(geterrcode()) || has_other_rights()) PG_RE_THROW();
    MemoryContextSwitchTo(memory);
    ErrorData *error = CopyErrorData();
    FlushErrorState();
    const char *context_of_plan = GetErrorContextStack();
    if (error->context && (!context_of_plan || strcmp(error->context, context_of_plan) != 0)) ReThrowError(error);
    LWLockReleaseAll();
    return error;
}

void row_buffer_fill(RowBuffer *buffer, TupleTableSlot *first, int count_max, RowObserver observe) {
    Assert(buffer->count == 0 && 0 < count_max && count_max <= BATCH_KEYS_MAX);
    /* The node might settle the claims of earlier rows, and their duplicate would then be kept like a later error. */
    claims_settle();
    if (!buffer->rows) make_room(buffer);
    buffer->count_max = count_max;
    ExecClearTuple(buffer->slot);
    MemoryContextReset(buffer->memory);
    buffer->outcomes = NULL;
    MemoryContext caller = CurrentMemoryContext;
    PG_TRY();
    {
        add_rows(buffer, first, observe);
    }
    PG_CATCH();
    {
        /* The errors of a parallel plan come in no order, and the other processes may be waiting for this one. */
        if (buffer->count == 0 || IsInParallelMode()) PG_RE_THROW();
        buffer->error = error_catch_early(buffer->node->state->es_query_cxt);
        MemoryContextSwitchTo(caller);
    }
    PG_END_TRY();
}

TupleTableSlot *row_buffer_take(RowBuffer *buffer) {
    Assert(!row_buffer_is_empty(buffer));
    ExecForceStoreMinimalTuple(buffer->rows[buffer->position++], buffer->slot, false);
    return buffer->slot;
}
