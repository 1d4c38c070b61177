/* Finds a plan's pipelines, so that a scan need not keep the rows that the plan only passes (ctids.h).
 *
 * A discarded row's ctid goes to the next row. A test for equality can't notice that, but any other expression could.
 * So a pipeline ends before such a use of a ctid.
 */

#include "pipelines.h"

#include "executor/hashjoin.h"
#include "nodes/nodeFuncs.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

static bool tests_equality(const Node *node) {
    Oid function = InvalidOid;
    if (IsA(node, OpExpr)) function = ((OpExpr *)node)->opfuncid;
    if (IsA(node, ScalarArrayOpExpr)) function = ((ScalarArrayOpExpr *)node)->opfuncid;
    return function == F_TIDEQ || function == F_TIDNE;
}

/* Whether an expression may use a ctid other than by passing it on, or by comparing it for equality. */
static bool observes_ctid(Node *node, Node *parent) {
    if (!node) return false;
    if (!IsA(node, Var)) return expression_tree_walker(node, observes_ctid, node);
    if (parent && (IsA(parent, TargetEntry) || tests_equality(parent))) return false;
    return ((Var *)node)->vartype == TIDOID || type_is_rowtype(((Var *)node)->vartype);
}

/* Returns what a node computes for a row before it has accepted it. */
static List *conditions_of(Plan *plan) {
    List *conditions = list_copy(plan->qual);
    if (IsA(plan, NestLoop) || IsA(plan, HashJoin) || IsA(plan, MergeJoin))
        conditions = list_concat(conditions, ((Join *)plan)->joinqual);
    if (IsA(plan, HashJoin)) conditions = list_concat(conditions, ((HashJoin *)plan)->hashclauses);
    foreach_node(NestLoopParam, given, IsA(plan, NestLoop) ? ((NestLoop *)plan)->nestParams : NIL)
        conditions = lappend(conditions, given->paramval);
    return conditions;
}

/* Whether a node is done with a child's row once it asks for the next. */
static bool streams(PlanState *node, PlanState *child) {
    switch (nodeTag(node)) {
    case T_AppendState:
    case T_LimitState:
    case T_NestLoopState:
    case T_ResultState:
    case T_SubqueryScanState: return true;
    case T_HashJoinState: return child == outerPlanState(node);
    case T_MergeJoinState: return child == outerPlanState(node) || ((MergeJoinState *)node)->mj_SkipMarkRestore;
    default: return false;
    }
}

Pipeline pipeline_of_child(Pipeline pipeline, PlanState *parent, PlanState *node, bool names_ctid) {
    if (names_ctid && observes_ctid((Node *)conditions_of(node->plan), NULL)) return (Pipeline){0};
    /* A search by distance queues its rows. */
    if (IsA(node, IndexScanState) && ((IndexScanState *)node)->iss_NumOrderByKeys > 0) return (Pipeline){0};
    if (!pipeline.top || !streams(parent, node) || (names_ctid && observes_ctid((Node *)node->plan->targetlist, NULL)))
        return (Pipeline){node, node, NIL};
    if (IsA(parent, HashJoinState)) pipeline.hash_joins = lappend(list_copy(pipeline.hash_joins), parent);
    /* Each side of a merge join advances while the other holds its row. */
    if (IsA(parent, MergeJoinState) && node == innerPlanState(parent)) pipeline.branch = node;
    return pipeline;
}

void pipeline_count_results(const Pipeline *pipeline) {
    if (pipeline->top && !pipeline->top->instrument) pipeline->top->instrument = InstrAlloc(1, INSTRUMENT_ROWS, false);
}

PipelineTurn pipeline_turn(const Pipeline *pipeline) {
    if (!pipeline->top) return (PipelineTurn){0};
    const Instrumentation *counts = pipeline->top->instrument;
    return (PipelineTurn){pipeline->branch, (uint64)(counts->ntuples + counts->tuplecount)};
}

bool pipeline_defers_rows(const Pipeline *pipeline) {
    foreach_node(HashJoinState, join, pipeline->hash_joins) {
        if (!join->hj_HashTable || join->hj_HashTable->nbatch > 1) return true;
    }
    return false;
}
