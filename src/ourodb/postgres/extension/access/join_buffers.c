/* Runs the outer side of a nested loop ahead of the join, as MySQL's batched key access does.
 *
 * look_ahead.c can only guess which rows will pass the filters and joins of that side. A buffer knows, but it changes
 * the order of the plan's work. So the plan must have no side effects, and a sort, a hash table or an aggregate above the
 * join must be going to read all its rows. Then nothing rescans the join before its buffer is empty, either.
 */

#include "join_buffers.h"

#include "../base/bounds.h"

#include "access/htup_details.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/memutils.h"

struct JoinBuffer {
    dlist_node link;
    MemoryContextCallback on_free;
    PlanState *outer;
    ExecProcNodeMtd next_row; /* The node's own function, which next_buffered replaces. */
    TupleTableSlot *slot;
    MemoryContext rows_memory;
    bool has_ended; /* The node has no rows after these. */
    int position;   /* The position of the next row. */
    int count;
    int64 given_count; /* All rows since the buffer was last started. */
    MinimalTuple rows[BATCH_KEYS_MAX];
};

static dlist_head buffers = DLIST_STATIC_INIT(buffers);

static JoinBuffer *find_buffer(const PlanState *outer) {
    dlist_iter each;
    dlist_foreach(each, &buffers) {
        JoinBuffer *buffer = dlist_container(JoinBuffer, link, each.cur);
        if (buffer->outer == outer) return buffer;
    }
    return NULL;
}

static void forget_buffer(void *buffer) { dlist_delete(&((JoinBuffer *)buffer)->link); }

/* The join's expressions were compiled for the node's kind of slot. */
static JoinBuffer *create_buffer(PlanState *outer) {
    MemoryContext caller = MemoryContextSwitchTo(outer->state->es_query_cxt);
    bool is_fixed;
    const TupleTableSlotOps *kind = ExecGetResultSlotOps(outer, &is_fixed);
    JoinBuffer *buffer = palloc0_object(JoinBuffer);
    buffer->outer = outer;
    buffer->slot =
        ExecInitExtraTupleSlot(outer->state, ExecGetResultType(outer), is_fixed ? kind : &TTSOpsMinimalTuple);
    buffer->rows_memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB join buffer", ALLOCSET_DEFAULT_SIZES);
    buffer->on_free = (MemoryContextCallback){.func = forget_buffer, .arg = buffer};
    MemoryContextRegisterResetCallback(CurrentMemoryContext, &buffer->on_free);
    dlist_push_head(&buffers, &buffer->link);
    MemoryContextSwitchTo(caller);
    return buffer;
}

static void refill(JoinBuffer *buffer) {
    ExecClearTuple(buffer->slot);
    MemoryContextReset(buffer->rows_memory);
    buffer->position = buffer->count = 0;
    for (Size bytes = 0; !buffer->has_ended && buffer->count < BATCH_KEYS_MAX && bytes < JOIN_BUFFER_BYTES;) {
        TupleTableSlot *row = buffer->next_row(buffer->outer);
        buffer->has_ended = TupIsNull(row);
        if (buffer->has_ended) break;
        MemoryContext caller = MemoryContextSwitchTo(buffer->rows_memory);
        buffer->rows[buffer->count] = ExecCopySlotMinimalTuple(row);
        bytes += buffer->rows[buffer->count++]->t_len;
        MemoryContextSwitchTo(caller);
    }
}

static TupleTableSlot *next_buffered(PlanState *outer) {
    JoinBuffer *buffer = find_buffer(outer);
    if (!buffer) elog(ERROR, "a join has lost its buffer");
    if (buffer->position == buffer->count) refill(buffer);
    if (buffer->count == 0) {
        outer->ExecProcNode = buffer->next_row;
        return NULL;
    }
    ExecForceStoreMinimalTuple(buffer->rows[buffer->position++], buffer->slot, false);
    buffer->given_count++;
    return buffer->slot;
}

/* The keys of indexes, hashes and merges are never volatile. */
static bool has_side_effects(PlanState *node, void *context) {
    Plan *plan = node->plan;
    List *expressions = list_make2(plan->targetlist, plan->qual);
    switch (nodeTag(plan)) {
    case T_CustomScan:
    case T_ForeignScan:
    case T_LockRows:
    case T_ModifyTable:
    case T_SampleScan:
    case T_TableFuncScan: return true;
    case T_FunctionScan: expressions = lappend(expressions, ((FunctionScan *)plan)->functions); break;
    case T_ValuesScan: expressions = lappend(expressions, ((ValuesScan *)plan)->values_lists); break;
    case T_Result: expressions = lappend(expressions, ((Result *)plan)->resconstantqual); break;
    case T_HashJoin:
    case T_MergeJoin:
    case T_NestLoop: expressions = lappend(expressions, ((Join *)plan)->joinqual); break;
    default: break;
    }
    return contain_volatile_functions((Node *)expressions) || planstate_tree_walker(node, has_side_effects, context);
}

/* A walk down a plan, in search of a join. */
typedef struct {
    PlanState *join;
    PlanState *parent;
    bool is_read_whole; /* All rows of the parent will be read. */
} Walk;

static bool reads_child_whole(const Walk *walk, PlanState *child) {
    PlanState *node = walk->parent;
    if (!node || list_member_ptr(node->state->es_subplanstates, child)) return false;
    switch (nodeTag(node)) {
    case T_HashState:
    case T_SortState: return true;
    case T_AggState:
        return ((AggState *)node)->aggstrategy == AGG_PLAIN || ((AggState *)node)->aggstrategy == AGG_HASHED ||
               walk->is_read_whole;
    /* A hash join may take its first outer row, and then find that it has no inner ones. */
    case T_HashJoinState: return walk->is_read_whole && ((HashJoinState *)node)->hj_HashTable;
    case T_NestLoopState: return walk->is_read_whole && child == outerPlanState(node);
    case T_AppendState:
    case T_ResultState:
    case T_SubqueryScanState: return walk->is_read_whole;
    default: return false;
    }
}

static bool reads_join_whole(PlanState *node, Walk *above) {
    Walk walk = {above->join, node, reads_child_whole(above, node)};
    return node == walk.join ? walk.is_read_whole : planstate_tree_walker(node, reads_join_whole, &walk);
}

bool join_buffer_start(PlanState *root, NestLoopState *join) {
    PlanState *outer = outerPlanState(join);
    if (outer->ExecProcNode == next_buffered || join->nl_NeedNewOuter) return false;
    JoinBuffer *buffer = find_buffer(outer);
    /* A short join in a subquery gains more from guesses, which reach into its coming runs. */
    if (buffer && buffer->given_count < FIRST_PAGE_ROWS) return false;
    if (!reads_join_whole(root, &(Walk){.join = &join->js.ps}) || has_side_effects(root, NULL)) return false;
    if (!buffer) buffer = create_buffer(outer);
    buffer->given_count = 0;
    buffer->has_ended = false;
    buffer->next_row = outer->ExecProcNode;
    outer->ExecProcNode = next_buffered;
    return true;
}

JoinBuffer *join_buffer_of(const PlanState *outer) {
    JoinBuffer *buffer = find_buffer(outer);
    return buffer && buffer->position > 0 ? buffer : NULL;
}

int join_buffer_rows(const JoinBuffer *buffer, MinimalTuple **rows) {
    *rows = (MinimalTuple *)buffer->rows + buffer->position - 1;
    return buffer->count - buffer->position + 1;
}
