/* Moves the results of a Gather into a Result above it, if they have a subquery.
 *
 * A correlated subquery runs only in the leader, and the planner lets the Gather itself compute it. But the subquery
 * needs a buffer of the gathered rows to search in batches (join_buffers.c), and a buffer stands between two nodes.
 */

#include "parallel_subqueries.h"

#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "optimizer/clauses.h"

/* The Gather now passes all columns of its input on, so its former results find them in the same places. */
static Plan *add_result(Plan *gather) {
    Result *result = makeNode(Result);
    result->plan = *gather;
    result->plan.type = T_Result;
    result->plan.lefttree = gather;
    gather->initPlan = gather->targetlist = NIL;
    foreach_node(TargetEntry, input, outerPlan(gather)->targetlist) {
        Expr *column = (Expr *)makeVarFromTargetEntry(OUTER_VAR, input);
        gather->targetlist = lappend(gather->targetlist, makeTargetEntry(column, input->resno, NULL, false));
    }
    return &result->plan;
}

static Plan *lift(Plan *plan);

static void lift_each(List *plans) {
    ListCell *cell;
    foreach(cell, plans) lfirst(cell) = lift(lfirst(cell));
}

static Plan *lift(Plan *plan) {
    if (!plan) return NULL;
    check_stack_depth();
    if (IsA(plan, Gather) || IsA(plan, GatherMerge))
        return contain_subplans((Node *)plan->targetlist) ? add_result(plan) : plan;
    plan->lefttree = lift(plan->lefttree);
    plan->righttree = lift(plan->righttree);
    if (IsA(plan, Append)) lift_each(((Append *)plan)->appendplans);
    if (IsA(plan, MergeAppend)) lift_each(((MergeAppend *)plan)->mergeplans);
    if (IsA(plan, SubqueryScan)) ((SubqueryScan *)plan)->subplan = lift(((SubqueryScan *)plan)->subplan);
    return plan;
}

void parallel_subqueries_lift(PlannedStmt *statement) {
    statement->planTree = lift(statement->planTree);
    lift_each(statement->subplans);
}
