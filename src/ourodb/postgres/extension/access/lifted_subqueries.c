/* Moves the results of a Gather or a join into a Result above it, if they have a subquery.
 *
 * A correlated subquery runs only in the leader, and the planner lets the Gather itself compute it. But the subquery
 * needs a buffer of the gathered rows to search in batches (join_buffers.c), and a buffer stands between two nodes.
 * Likewise, a subquery that locks rows must know for sure which rows a join is going to give (correlated_locks.c).
 * So a condition with such a subquery moves into a filter above the join.
 */

#include "lifted_subqueries.h"

#include "callers.h"

#include "access/genam.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "optimizer/tlist.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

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

/* Returns the conditions from the first one that locks rows. They move together, so that all keep their order. */
static List *from_first_locking(List *conditions, PlannedStmt *statement) {
    foreach_ptr(Node, condition, conditions) {
        if (locks_for_each_row(condition, statement))
            return list_copy_tail(conditions, foreach_current_index(condition));
    }
    return NIL;
}

static List *without_last(List *conditions, List *last) {
    return list_copy_head(conditions, list_length(conditions) - list_length(last));
}

/* A join with a unique inner side stops at its first match. The equalities that make that the only one have to stay. */
static bool may_prove_uniqueness(Join *join, List *conditions) {
    foreach_ptr(Node, condition, join->inner_unique ? conditions : NIL) {
        List *sides = IsA(condition, OpExpr) ? ((OpExpr *)condition)->args : NIL;
        if (list_length(sides) != 2 || !op_mergejoinable(((OpExpr *)condition)->opno, exprType(linitial(sides))))
            continue;
        if (!contain_subplans(condition)) return true;
        foreach_ptr(Node, side, sides) {
            if (!IsA(side, Const) && !contain_subplans(side)) return true;
        }
    }
    return false;
}

static bool finds_one_row(Plan *plan) {
    if (!IsA(plan, IndexScan)) return false;
    Bitmapset *fixed = NULL;
    foreach_ptr(OpExpr, test, ((IndexScan *)plan)->indexqual) {
        if (IsA(test, OpExpr) && op_mergejoinable(test->opno, exprType(linitial(test->args))))
            fixed = bms_add_member(fixed, linitial_node(Var, test->args)->varattno);
    }
    Relation index = index_open(((IndexScan *)plan)->indexid, AccessShareLock);
    Form_pg_index form = index->rd_index;
    bool is_one = form->indisunique && form->indimmediate && bms_num_members(fixed) == form->indnkeyatts;
    index_close(index, NoLock);
    return is_one;
}

/* Whether expressions may lock rows, fail for some rows, or have effects. */
static bool may_be_noticed(List *expressions) {
    Node *all = (Node *)expressions;
    return contain_subplans(all) || contain_leaked_vars(all) || contain_volatile_functions(all);
}

/* The same for a plan's rows after its first. */
static bool rest_may_be_noticed(Plan *plan) {
    if (IsA(plan, Hash) || IsA(plan, Sort)) return false;
    if (IsA(plan, Material) || IsA(plan, Memoize)) return rest_may_be_noticed(outerPlan(plan));
    bool is_scan = IsA(plan, SeqScan) || IsA(plan, IndexScan) || IsA(plan, IndexOnlyScan) || IsA(plan, BitmapHeapScan);
    return !is_scan || may_be_noticed(plan->qual) || may_be_noticed(get_tlist_exprs(plan->targetlist, true));
}

/* If such a join's only candidate fails a condition, it goes on through the inner rows. Without that condition it would
 * stop there, and so leave out the locks and the errors of the later rows.
 */
static bool would_end_sooner(Join *join, List *kept) {
    Plan *inner = innerPlan(join);
    return join->inner_unique && !finds_one_row(inner) && (may_be_noticed(kept) || rest_may_be_noticed(inner));
}

typedef struct {
    PlannedStmt *statement;
    NestLoop *join;
    Bitmapset *given; /* The parameters that the join sets. */
} InnerScan;

/* The plan of such a subquery takes a value from the join, and not from its own arguments. */
static bool bypasses_arguments(Node *node, InnerScan *inner) {
    if (node && IsA(node, SubPlan) &&
        bms_overlap(exec_subplan_get_plan(inner->statement, (SubPlan *)node)->extParam, inner->given))
        return true;
    return expression_tree_walker(node, bypasses_arguments, inner);
}

static Node *from_inner_scan(Node *node, InnerScan *inner) {
    if (node && IsA(node, Var)) {
        Var *column = (Var *)through_join(node, innerPlan(inner->join));
        column->varno = INNER_VAR;
        return (Node *)column;
    }
    if (node && IsA(node, Param) && ((Param *)node)->paramkind == PARAM_EXEC) {
        foreach_node(NestLoopParam, given, inner->join->nestParams) {
            if (given->paramno == ((Param *)node)->paramid) return (Node *)copyObjectImpl(given->paramval);
        }
    }
    return expression_tree_mutator(node, from_inner_scan, inner);
}

/* The planner gives a nested loop's conditions to its inner scan. That can show its coming rows only if it is an index
 * scan whose filter doesn't read the outer row (look_ahead.c). Otherwise the join takes them back.
 */
static void take_inner_conditions(PlannedStmt *statement, NestLoop *join) {
    Plan *scan = innerPlan(join);
    if (!(IsA(scan, BitmapHeapScan) || IsA(scan, IndexScan) || IsA(scan, IndexOnlyScan)) || scan->initPlan) return;
    InnerScan inner = {.statement = statement, join};
    foreach_node(NestLoopParam, given, join->nestParams) inner.given = bms_add_member(inner.given, given->paramno);
    List *moved = from_first_locking(scan->qual, statement);
    if (!moved || (!IsA(scan, BitmapHeapScan) && !bms_overlap(plan_parameters_in((Node *)scan->qual), inner.given)))
        return;
    /* The scan would compute its results for the rows that these conditions reject. */
    foreach_node(TargetEntry, result, scan->targetlist) {
        if (!IsA(result->expr, Var)) return;
    }
    if (bypasses_arguments((Node *)moved, &inner) ||
        may_prove_uniqueness(&join->join, list_concat_copy(moved, join->join.joinqual)))
        return;
    scan->qual = without_last(scan->qual, moved);
    join->join.joinqual = list_concat((List *)from_inner_scan((Node *)moved, &inner), join->join.joinqual);
}

/* The executor ignores the filter of a Result. So a filter is a nested loop whose inner side is one empty row. */
static Plan *filter_above(Plan *join, List *conditions) {
    NestLoop *filter = makeNode(NestLoop);
    Plan *plan = &filter->join.plan;
    *plan = *lift_from_join(join);
    plan->type = T_NestLoop;
    plan->qual = (List *)through_join((Node *)conditions, join);
    plan->righttree = (Plan *)makeNode(Result);
    plan->righttree->plan_rows = 1;
    filter->join.jointype = JOIN_INNER;
    filter->join.inner_unique = true;
    return plan;
}

/* Only an inner join does nothing with a pair of rows that fails its own conditions. */
static Plan *lift_conditions(PlannedStmt *statement, Join *join) {
    Plan *plan = &join->plan;
    bool is_inner = join->jointype == JOIN_INNER;
    if (is_inner && IsA(join, NestLoop)) take_inner_conditions(statement, (NestLoop *)join);
    List *own = from_first_locking(join->joinqual, statement);
    List *kept = without_last(join->joinqual, own);
    if (own && (!is_inner || may_prove_uniqueness(join, own) || would_end_sooner(join, kept))) return plan;
    List *filters = own ? plan->qual : from_first_locking(plan->qual, statement);
    if (!own && !filters) return plan;
    join->joinqual = kept;
    plan->qual = without_last(plan->qual, filters);
    return filter_above(plan, list_concat(own, filters));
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
    if (is_join) plan = lift_conditions(statement, (Join *)plan);
    return is_join && locks_for_each_row((Node *)plan->targetlist, statement) ? lift_from_join(plan) : plan;
}

void subqueries_lift(PlannedStmt *statement) {
    statement->planTree = lift(statement, statement->planTree);
    lift_each(statement, statement->subplans);
}
