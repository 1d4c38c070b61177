/* Finds the node that runs a scan for its rows, and the condition under which it does. It runs no function.
 *
 * A guess at a subquery's coming keys may include rows for which PostgreSQL never runs the subquery. So it must not call
 * a function that could be noticed, nor use a row that a policy hides. The condition removes these rows. It repeats the
 * tests that precede the subquery, in the executor's order, so each test sees only rows that it will see anyway.
 */

#include "callers.h"

#include "../base/relations.h"
#include "methods.h"

#include "executor/hashjoin.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/lsyscache.h"

typedef struct {
    PlanState *sought;
    List *nodes; /* From the sought node up to the root. */
} Ancestry;

/* The parameters that a caller sets, and their expressions. */
typedef struct {
    List *numbers;
    List *values;
} Arguments;

typedef struct {
    ParamExecData *all;
    Bitmapset *lasting; /* The numbers of those that may be read. */
} PresentValues;

PlanState *running_child(AppendState *node) {
    return node->as_whichplan >= 0 && node->as_whichplan < node->as_nplans ? node->appendplans[node->as_whichplan]
                                                                           : NULL;
}

/* The scans of all partitions may have the same subquery, and only the running one calls it. */
static bool find_ancestors(PlanState *node, Ancestry *ancestry) {
    check_stack_depth();
    PlanState *running = IsA(node, AppendState) ? running_child((AppendState *)node) : NULL;
    bool is_found = node == ancestry->sought || (running && find_ancestors(running, ancestry)) ||
                    planstate_tree_walker(node, find_ancestors, ancestry);
    if (is_found) ancestry->nodes = lappend(ancestry->nodes, node);
    return is_found;
}

/* The partitions into which an INSERT routes its rows add later copies, with their own numbers for the columns. */
static SubPlan *first_subquery_for(PlanState *node, PlanState *child) {
    foreach_node(SubPlanState, subquery, node->subPlan) {
        if (subquery->planstate == child) return subquery->subplan;
    }
    return NULL;
}

/* Without a subquery, the node is a nested loop. */
static Arguments arguments_of(PlanState *node, const SubPlan *subquery) {
    if (subquery) return (Arguments){subquery->parParam, subquery->args};
    Arguments arguments = {0};
    foreach_node(NestLoopParam, given, ((NestLoop *)node->plan)->nestParams) {
        arguments.numbers = lappend_int(arguments.numbers, given->paramno);
        arguments.values = lappend(arguments.values, given->paramval);
    }
    return arguments;
}

static Arguments arguments_for(PlanState *node, PlanState *child) {
    SubPlan *subquery = first_subquery_for(node, child);
    bool is_called = subquery || (IsA(node, NestLoopState) && child == innerPlanState(node));
    return is_called ? arguments_of(node, subquery) : (Arguments){0};
}

static Node *argument_for(const Arguments *arguments, int sought) {
    foreach_int(number, arguments->numbers) {
        if (number == sought) return list_nth(arguments->values, foreach_current_index(number));
    }
    return NULL;
}

/* Whether a node that is asked for its first row always asks this child. Memoize has done so for an equal key. */
static bool starts_child(PlanState *node, PlanState *child) {
    if (IsA(node, SubqueryScanState)) return child == ((SubqueryScanState *)node)->subplan;
    if (child != outerPlanState(node)) return false;
    switch (nodeTag(node)) {
    case T_AggState:
    case T_IncrementalSortState:
    case T_LockRowsState:
    case T_MaterialState:
    case T_MemoizeState:
    case T_NestLoopState:
    case T_SortState:
    case T_UniqueState: return true;
    case T_LimitState: return !plan_parameters_in(((Limit *)node->plan)->limitCount);
    case T_ResultState: return !((Result *)node->plan)->resconstantqual;
    default: return false;
    }
}

static bool add_parameters(Node *node, Bitmapset **numbers) {
    if (node && IsA(node, Param) && ((Param *)node)->paramkind == PARAM_EXEC)
        *numbers = bms_add_member(*numbers, ((Param *)node)->paramid);
    return expression_tree_walker(node, add_parameters, numbers);
}

Bitmapset *plan_parameters_in(Node *expression) {
    Bitmapset *numbers = NULL;
    add_parameters(expression, &numbers);
    return numbers;
}

/* A parameter may point into a row that is gone. Those of the scan's keys don't, nor do the results of InitPlans. */
static PresentValues present_values_of(const Ancestry *ancestry, Bitmapset *of_keys) {
    PresentValues values = {ancestry->sought->state->es_param_exec_vals, bms_copy(of_keys)};
    foreach_ptr(PlanState, node, ancestry->nodes) {
        foreach_node(SubPlanState, subquery, node->initPlan) {
            foreach_int(number, subquery->subplan->setParam) values.lasting = bms_add_member(values.lasting, number);
        }
    }
    return values;
}

/* Any other parameter stays, and so does one that its InitPlan has yet to compute. */
static Node *with_present_values(Node *node, PresentValues *values) {
    if (!node || IsA(node, SubPlan)) return node;
    if (!IsA(node, Param)) return expression_tree_mutator(node, with_present_values, values);
    Param *parameter = (Param *)node;
    if (parameter->paramkind != PARAM_EXEC || !bms_is_member(parameter->paramid, values->lasting)) return node;
    ParamExecData *present = &values->all[parameter->paramid];
    if (present->execPlan) return node;
    Oid type = parameter->paramtype;
    return (Node *)makeConst(type, -1, parameter->paramcollid, get_typlen(type), present->value, present->isnull,
                             get_typbyval(type));
}

static Node *with_arguments(Node *node, Arguments *arguments) {
    if (!node || !IsA(node, Param)) return expression_tree_mutator(node, with_arguments, arguments);
    Node *argument =
        ((Param *)node)->paramkind == PARAM_EXEC ? argument_for(arguments, ((Param *)node)->paramid) : NULL;
    return argument ? argument : node;
}

static bool is_or_has_subquery(Node *node, void *subquery) {
    if (node && IsA(node, SubPlan) && ((SubPlan *)node)->plan_id == ((SubPlan *)subquery)->plan_id) return true;
    return expression_tree_walker(node, is_or_has_subquery, subquery);
}

bool has_subquery(Node *expression, const SubPlan *subquery) {
    return is_or_has_subquery(expression, (void *)subquery);
}

static Expr *truth(bool value) { return (Expr *)makeBoolConst(value, false); }

static Expr *test_of(Expr *value, BoolTestType kind) {
    BooleanTest *test = makeNode(BooleanTest);
    test->arg = value;
    test->booltesttype = kind;
    return (Expr *)test;
}

/* The executor computes an AND from left to right, and stops at the first part that is false, but not at a null. */
static Expr *after_tests(List *tests, Expr *condition) {
    return condition && tests ? make_andclause(lappend(tests, condition)) : condition;
}

static Expr *condition_in(Node *node, const SubPlan *subquery);

static Expr *condition_in_case(CaseExpr *choice, const SubPlan *subquery) {
    if (has_subquery((Node *)choice->arg, subquery)) return condition_in((Node *)choice->arg, subquery);
    CaseExpr *condition = makeNode(CaseExpr);
    condition->casetype = BOOLOID;
    condition->arg = choice->arg;
    Node *rest = (Node *)choice->defresult;
    foreach_node(CaseWhen, branch, choice->args) {
        if (has_subquery((Node *)branch->expr, subquery)) {
            rest = (Node *)branch->expr;
            break;
        }
        CaseWhen *copy = makeNode(CaseWhen);
        bool is_sought = has_subquery((Node *)branch->result, subquery);
        copy->expr = branch->expr;
        copy->result = is_sought ? condition_in((Node *)branch->result, subquery) : truth(false);
        if (!copy->result) return NULL;
        condition->args = lappend(condition->args, copy);
        if (!is_sought) continue;
        condition->defresult = truth(false);
        return (Expr *)condition;
    }
    condition->defresult = condition_in(rest, subquery);
    return condition->defresult && condition->args ? (Expr *)condition : condition->defresult;
}

/* Returns the test that an argument of AND, OR or COALESCE has to pass for the executor to go on to the next. */
static Expr *test_to_go_on(Node *node, Expr *argument) {
    if (IsA(node, BoolExpr)) return test_of(argument, is_andclause(node) ? IS_NOT_FALSE : IS_NOT_TRUE);
    NullTest *test = makeNode(NullTest);
    test->arg = argument;
    test->nulltesttype = IS_NULL;
    return (Expr *)test;
}

static Expr *condition_in_arguments(Node *node, List *arguments, const SubPlan *subquery) {
    List *tests = NIL;
    foreach_ptr(Expr, argument, arguments) {
        if (has_subquery((Node *)argument, subquery))
            return after_tests(tests, condition_in((Node *)argument, subquery));
        tests = lappend(tests, test_to_go_on(node, argument));
    }
    return NULL;
}

typedef struct {
    const SubPlan *subquery;
    Expr *condition;
} PartSearch;

static bool find_part(Node *part, PartSearch *search) {
    if (!has_subquery(part, search->subquery)) return false;
    search->condition = condition_in(part, search->subquery);
    return true;
}

/* Returns when computing an expression comes to the first copy of a subquery that it has, or NULL if that is unknown. */
static Expr *condition_in(Node *node, const SubPlan *subquery) {
    check_stack_depth();
    switch (nodeTag(node)) {
    case T_SubPlan: return ((SubPlan *)node)->plan_id == subquery->plan_id ? truth(true) : NULL;
    case T_CaseExpr: return condition_in_case((CaseExpr *)node, subquery);
    case T_BoolExpr: return condition_in_arguments(node, ((BoolExpr *)node)->args, subquery);
    case T_CoalesceExpr: return condition_in_arguments(node, ((CoalesceExpr *)node)->args, subquery);
    /* These compute all their parts. */
    case T_ArrayExpr:
    case T_BooleanTest:
    case T_CoerceViaIO:
    case T_DistinctExpr:
    case T_FuncExpr:
    case T_List:
    case T_MinMaxExpr:
    case T_NullIfExpr:
    case T_NullTest:
    case T_OpExpr:
    case T_RelabelType:
    case T_RowExpr:
    case T_ScalarArrayOpExpr:
    case T_TargetEntry:
    case T_WithCheckOption: {
        PartSearch search = {.subquery = subquery};
        expression_tree_walker(node, find_part, &search);
        return search.condition;
    }
    case T_CoerceToDomain: return condition_in((Node *)((CoerceToDomain *)node)->arg, subquery);
    default: return NULL;
    }
}

Cursor *cursor_of_scan(PlanState *node) {
    ScanState *scan = (ScanState *)node;
    return is_index_node(node) ? (*index_node_of(scan).scan)->opaque : ((TableScan *)scan->ss_currentScanDesc)->cursor;
}

ScanState *only_search_of(PlanState *scan) {
    if (is_index_node(scan)) return (ScanState *)scan;
    if (!IsA(scan, BitmapHeapScanState) || !IsA(outerPlanState(scan), BitmapIndexScanState)) return NULL;
    if (!table_is_stored(((ScanState *)scan)->ss_currentRelation) || !((ScanState *)scan)->ss_currentScanDesc)
        return NULL;
    BitmapIndexScanState *search = (BitmapIndexScanState *)outerPlanState(scan);
    if (search->biss_NumArrayKeys > 0 || !cursor_of_scan(scan)->view.moment) return NULL;
    IndexLayout *layout = layout_of_index(search->biss_RelationDesc);
    return layout_has_plain_entries(layout) && !layout->order && !layout->may_drift ? &search->ss : NULL;
}

/* A policy may be among the conditions of an index, and a search that isn't exact also finds rows that fail them. */
static List *rechecks_of(PlanState *node) {
    if (IsA(node, BitmapHeapScanState))
        return only_search_of(node) && cursor_of_scan(node)->search.is_exact
                   ? NIL
                   : ((BitmapHeapScan *)node->plan)->bitmapqualorig;
    if (!is_index_node(node) || !table_is_stored(((ScanState *)node)->ss_currentRelation)) return NIL;
    IndexScanDesc scan = *index_node_of((ScanState *)node).scan;
    if (scan && ((Cursor *)scan->opaque)->search.is_exact) return NIL;
    return IsA(node, IndexScanState) ? ((IndexScan *)node->plan)->indexqualorig
                                     : ((IndexOnlyScan *)node->plan)->recheckqual;
}

static void find_condition(Caller *caller) {
    Plan *plan = caller->node->plan;
    List *tests = NIL;
    foreach_ptr(Expr, test, list_concat_copy(rechecks_of(caller->node), plan->qual)) {
        if (has_subquery((Node *)test, caller->subquery)) {
            caller->condition = after_tests(tests, condition_in((Node *)test, caller->subquery));
            return;
        }
        tests = lappend(tests, test_of(test, IS_TRUE));
    }
    if (!has_subquery((Node *)plan->targetlist, caller->subquery)) return;
    caller->condition = after_tests(tests, condition_in((Node *)plan->targetlist, caller->subquery));
    caller->follows_filter = true;
}

/* Other changes may leave a row alone, or store other values than those of their input. */
static bool inserts_its_input(ModifyTableState *node) {
    TupleConstr *constraints = RelationGetDescr(node->rootResultRelInfo->ri_RelationDesc)->constr;
    return node->operation == CMD_INSERT && ((ModifyTable *)node->ps.plan)->onConflictAction == ONCONFLICT_NONE &&
           !node->mt_partition_tuple_routing && !(constraints && constraints->has_generated_stored);
}

static bool reads_inner_side(Node *node, void *context) {
    if (node && IsA(node, Var)) return ((Var *)node)->varno == INNER_VAR;
    return expression_tree_walker(node, reads_inner_side, context);
}

/* A hash join that spills comes to most of its outer rows only after it has read them all. */
static bool streams_outer_rows(PlanState *join) {
    HashJoinTable table = IsA(join, HashJoinState) ? ((HashJoinState *)join)->hj_HashTable : NULL;
    return IsA(join, NestLoopState) || (table && table->nbatch == 1);
}

/* A search by distance does, so the rows of its page aren't the next that it returns. */
static bool queues_rows(PlanState *scan) {
    return IsA(scan, IndexScanState) && ((IndexScanState *)scan)->iss_NumOrderByKeys > 0;
}

static void describe_subquery(Caller *caller) {
    PlanState *node = caller->node;
    switch (nodeTag(node)) {
    case T_ModifyTableState: {
        ModifyTable *change = (ModifyTable *)node->plan;
        caller->input = outerPlanState(node);
        /* A row that fails a check ends the statement, so the later checks and RETURNING need no test for that. */
        Node *expressions = (Node *)list_make2(change->withCheckOptionLists, change->returningLists);
        if (inserts_its_input((ModifyTableState *)node))
            caller->condition = condition_in(expressions, caller->subquery);
        return;
    }
    /* A join may drop a row, and the filter of an aggregate isn't about its input. So these have no condition. */
    case T_HashJoinState:
    case T_NestLoopState:
        if (streams_outer_rows(node) && !reads_inner_side((Node *)caller->keys, NULL))
            caller->input = outerPlanState(node);
        return;
    case T_ProjectSetState: caller->input = outerPlanState(node); return;
    case T_AggState:
        if (((AggState *)node)->aggstrategy == AGG_HASHED && ((AggState *)node)->table_filled) break;
        if (((AggState *)node)->aggstrategy != AGG_MIXED) caller->input = outerPlanState(node);
        return;
    case T_ResultState: caller->input = outerPlanState(node); break;
    case T_SubqueryScanState: caller->input = ((SubqueryScanState *)node)->subplan; break;
    case T_CteScanState:
        if (!((CteScanState *)node)->leader->eof_cte) caller->input = ((CteScanState *)node)->cteplanstate;
        break;
    case T_IndexScanState:
        if (queues_rows(node)) return;
        break;
    case T_BitmapHeapScanState:
    case T_FunctionScanState:
    case T_IndexOnlyScanState:
    case T_SeqScanState:
    case T_TableFuncScanState:
    case T_ValuesScanState:
    case T_WorkTableScanState: break;
    default: return;
    }
    find_condition(caller);
}

static bool sets_any(const Arguments *arguments, Bitmapset *parameters) {
    foreach_int(number, arguments->numbers) {
        if (bms_is_member(number, parameters)) return true;
    }
    return false;
}

Caller caller_of(PlanState *root, PlanState *scan, List *keys) {
    Bitmapset *parameters = plan_parameters_in((Node *)keys);
    Ancestry ancestry = {.sought = scan};
    if (parameters) find_ancestors(root, &ancestry);
    bool starts_scan = true;
    for (int i = 1; i < list_length(ancestry.nodes); i++) {
        PlanState *child = list_nth(ancestry.nodes, i - 1);
        PlanState *node = list_nth(ancestry.nodes, i);
        Arguments arguments = arguments_for(node, child);
        if (!sets_any(&arguments, parameters)) {
            starts_scan &= starts_child(node, child);
            continue;
        }
        Caller caller = {node, first_subquery_for(node, child), .starts_scan = starts_scan};
        PresentValues values = present_values_of(&ancestry, parameters);
        caller.keys = (List *)with_present_values(with_arguments((Node *)keys, &arguments), &values);
        if (caller.subquery) {
            describe_subquery(&caller);
            caller.condition = (Expr *)with_present_values((Node *)caller.condition, &values);
        } else {
            caller.input = outerPlanState(node);
            caller.condition = truth(true);
        }
        return caller;
    }
    return (Caller){0};
}

Caller caller_of_parent(PlanState *root, PlanState *scan) {
    if (queues_rows(scan)) return (Caller){0};
    Ancestry ancestry = {.sought = scan};
    find_ancestors(root, &ancestry);
    PresentValues values = present_values_of(&ancestry, NULL);
    List *tests = NIL;
    foreach_ptr(Expr, test, list_concat_copy(rechecks_of(scan), scan->plan->qual))
        tests = lappend(tests, test_of(test, IS_TRUE));
    Node *condition = with_present_values((Node *)after_tests(tests, truth(true)), &values);
    return (Caller){scan, .condition = (Expr *)condition, .follows_filter = true};
}
