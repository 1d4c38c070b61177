/* Moves the results of a Gather or a join into a Result above it, if they have a subquery.
 *
 * A correlated subquery runs only in the leader, and the planner lets the Gather itself compute it. But the subquery
 * needs a buffer of the gathered rows to search in batches (join_buffers.c), and a buffer stands between two nodes.
 * Likewise, a subquery that locks rows must know for sure which rows a join is going to give (correlated_locks.c).
 */

#include "lifted_subqueries.h"

#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/tlist.h"

/* The Result takes over the node's results, and the InitPlans that they may need. */
static Plan *result_above(Plan *plan) {
    Result *result = makeNode(Result);
    result->plan = *plan;
    result->plan.type = T_Result;
    result->plan.lefttree = plan;
    result->plan.righttree = NULL;
    result->plan.qual = plan->initPlan = plan->targetlist = NIL;
    return &result->plan;
}

/* The Gather now passes all columns of its input on, so its former results find them in the same places. */
static Plan *lift_from_gather(Plan *gather) {
    Plan *result = result_above(gather);
    foreach_node(TargetEntry, input, outerPlan(gather)->targetlist) {
        Expr *column = (Expr *)makeVarFromTargetEntry(OUTER_VAR, input);
        gather->targetlist = lappend(gather->targetlist, makeTargetEntry(column, input->resno, NULL, false));
    }
    return result;
}

/* Has a join pass on each column that its former results read. */
static Node *through_join(Node *node, Plan *join) {
    if (!node || !IsA(node, Var)) return expression_tree_mutator(node, through_join, join);
    TargetEntry *column = tlist_member((Expr *)node, join->targetlist);
    if (!column) {
        column = makeTargetEntry((Expr *)node, list_length(join->targetlist) + 1, NULL, false);
        join->targetlist = lappend(join->targetlist, column);
    }
    return (Node *)makeVarFromTargetEntry(OUTER_VAR, column);
}

static Plan *lift_from_join(Plan *join) {
    Plan *result = result_above(join);
    result->targetlist = (List *)through_join((Node *)result->targetlist, join);
    return result;
}

static bool locks_rows(Plan *plan) {
    while (plan && !IsA(plan, LockRows))
        plan = IsA(plan, SubqueryScan) ? ((SubqueryScan *)plan)->subplan : outerPlan(plan);
    return plan != NULL;
}

static bool locks_for_each_row(Node *node, PlannedStmt *statement) {
    SubPlan *subquery = node && IsA(node, SubPlan) ? (SubPlan *)node : NULL;
    if (subquery && subquery->parParam && locks_rows(exec_subplan_get_plan(statement, subquery))) return true;
    return expression_tree_walker(node, locks_for_each_row, statement);
}

static Plan *lift(PlannedStmt *statement, Plan *plan);

static void lift_each(PlannedStmt *statement, List *plans) {
    ListCell *cell;
    foreach(cell, plans) lfirst(cell) = lift(statement, lfirst(cell));
}

static Plan *lift(PlannedStmt *statement, Plan *plan) {
    if (!plan) return NULL;
    check_stack_depth();
    if (IsA(plan, Gather) || IsA(plan, GatherMerge))
        return contain_subplans((Node *)plan->targetlist) ? lift_from_gather(plan) : plan;
    plan->lefttree = lift(statement, plan->lefttree);
    plan->righttree = lift(statement, plan->righttree);
    if (IsA(plan, Append)) lift_each(statement, ((Append *)plan)->appendplans);
    if (IsA(plan, MergeAppend)) lift_each(statement, ((MergeAppend *)plan)->mergeplans);
    if (IsA(plan, SubqueryScan)) ((SubqueryScan *)plan)->subplan = lift(statement, ((SubqueryScan *)plan)->subplan);
    bool is_join = IsA(plan, NestLoop) || IsA(plan, HashJoin) || IsA(plan, MergeJoin);
    return is_join && locks_for_each_row((Node *)plan->targetlist, statement) ? lift_from_join(plan) : plan;
}

void subqueries_lift(PlannedStmt *statement) {
    statement->planTree = lift(statement, statement->planTree);
    lift_each(statement, statement->subplans);
}
