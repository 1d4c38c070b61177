/* Runs the outer side of a nested loop ahead of the join, as MySQL's batched key access does.
 *
 * look_ahead.c can only guess which rows will pass the filters and joins of that side. A buffer knows, but it changes
 * the order of the plan's work, which run_ahead.c must allow.
 *
 * A Gather gets the same buffer, since no guess can see the rows that are still in its workers. So does the input of a
 * node with a subquery.
 */

#include "join_buffers.h"

#include "../base/bounds.h"
#include "run_ahead.h"

#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/rel.h"

typedef struct {
    RowBuffer rows;
    int64 given_count; /* All rows since the buffer was last started. */
    PlanState *root;   /* The plan, if it may not want all rows, as under a LIMIT; or NULL. */
} JoinBuffer;

static int64 wanted_rows(PlanState *root, PlanState *node) {
    return run_ahead_rows(root, node, run_ahead_fetched_count(root));
}

static TupleTableSlot *next_buffered(PlanState *outer) {
    JoinBuffer *buffer = (JoinBuffer *)row_buffer_of(outer);
    if (!buffer) elog(ERROR, "a join has lost its buffer");
    if (row_buffer_is_empty(&buffer->rows)) {
        TupleTableSlot *first = row_buffer_pull(&buffer->rows);
        if (!first) {
            row_buffer_detach(&buffer->rows);
            return NULL;
        }
        int64 wanted = buffer->root ? wanted_rows(buffer->root, outer) : ALL_ROWS;
        row_buffer_fill(&buffer->rows, first, Min(wanted, BATCH_KEYS_MAX), NULL);
    }
    buffer->given_count++;
    return row_buffer_take(&buffer->rows);
}

/* A short join in a subquery gains more from guesses, which reach into its coming runs. */
static bool would_gain(PlanState *node) {
    if (node->ExecProcNode == next_buffered) return false;
    JoinBuffer *buffer = (JoinBuffer *)row_buffer_of(node);
    return !buffer || buffer->given_count >= FIRST_PAGE_ROWS;
}

static void start(PlanState *node, PlanState *root) {
    JoinBuffer *buffer = (JoinBuffer *)row_buffer_of(node);
    if (!buffer) buffer = row_buffer_create(node, sizeof(JoinBuffer));
    buffer->given_count = 0;
    buffer->root = root;
    row_buffer_attach(&buffer->rows, next_buffered);
}

bool join_buffer_start(PlanState *root, NestLoopState *join, int64 fetched_count) {
    PlanState *outer = outerPlanState(join);
    if (join->nl_NeedNewOuter || !would_gain(outer)) return false;
    if (run_ahead_rows(root, &join->js.ps, fetched_count) != ALL_ROWS || !run_ahead_is_harmless(root, outer))
        return false;
    start(outer, NULL);
    return true;
}

bool buffer_would_keep_rejected(PlanState *node, PlanState *input) {
    if (!node->qual && !IsA(node, NestLoopState) && !IsA(node, HashJoinState)) return false;
    foreach_node(TargetEntry, column, input->plan->targetlist) {
        if (exprType((Node *)column->expr) == TIDOID) return true;
    }
    return false;
}

/* A trigger of a partition, or a check, could ask for the sequence's current number. */
static bool may_notice_numbers(ModifyTableState *insert) {
    TupleConstr *constraints = RelationGetDescr(insert->rootResultRelInfo->ri_RelationDesc)->constr;
    for (int i = 0; constraints && i < constraints->num_check; i++) {
        if (contain_volatile_functions(stringToNode(constraints->check[i].ccbin))) return true;
    }
    return insert->mt_partition_tuple_routing != NULL;
}

/* An INSERT may draw its numbers ahead, as an upsert does. */
static bool may_run_input_ahead(PlanState *root, PlanState *node, PlanState *input) {
    if (run_ahead_is_harmless(root, input)) return true;
    return IsA(node, ModifyTableState) && !may_notice_numbers((ModifyTableState *)node) &&
           run_ahead_only_draws_numbers(root, input);
}

bool subquery_buffer_start(PlanState *root, PlanState *node, PlanState *input) {
    RowBuffer *buffer = row_buffer_of(input);
    if (buffer && buffer->stand_in != next_buffered) return row_buffer_want(buffer);
    if (!would_gain(input) || buffer_would_keep_rejected(node, input)) return false;
    if (wanted_rows(root, input) == 1 || !may_run_input_ahead(root, node, input)) return false;
    start(input, root);
    return true;
}

bool gather_may_buffer(PlanState *root, PlanState *gather) {
    return wanted_rows(root, gather) > 1 && run_ahead_is_harmless(root, gather);
}

bool gather_buffer_start(PlanState *root, PlanState *gather) {
    if (!would_gain(gather) || !gather_may_buffer(root, gather)) return false;
    start(gather, root);
    return true;
}
