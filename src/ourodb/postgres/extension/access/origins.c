/* Traces columns down through a plan's nodes, and parameters to the join or subquery that sets them. It runs no function. */

#include "origins.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/fmgroids.h"

typedef struct {
    int parameter;
    PlanState *node;
    Expr *value;
} Setter;

/* These casts keep a value's bits, unless it is too long. */
static Expr *without_casts(Expr *expression) {
    if (IsA(expression, RelabelType)) return without_casts(((RelabelType *)expression)->arg);
    switch (IsA(expression, FuncExpr) ? ((FuncExpr *)expression)->funcid : InvalidOid) {
    case F_INT4_INT2:
    case F_INT8_INT2:
    case F_INT8_INT4:
    case F_VARCHAR_VARCHAR_INT4_BOOL: return without_casts(linitial(((FuncExpr *)expression)->args));
    default: return expression;
    }
}

static bool find_setter(PlanState *node, Setter *setter) {
    foreach_node(NestLoopParam, given, IsA(node, NestLoopState) ? ((NestLoop *)node->plan)->nestParams : NIL) {
        if (given->paramno == setter->parameter) setter->value = (Expr *)given->paramval;
    }
    foreach_node(SubPlanState, subquery, node->subPlan) {
        foreach_int(parameter, subquery->subplan->parParam) {
            if (parameter == setter->parameter)
                setter->value = list_nth(subquery->subplan->args, foreach_current_index(parameter));
        }
    }
    setter->node = node;
    return setter->value || planstate_tree_walker(node, find_setter, setter);
}

static Origin origin_in_child(PlanState *root, PlanState *child, const Var *column) {
    if (!child || column->varattno > list_length(child->plan->targetlist)) return (Origin){0};
    Expr *output = list_nth_node(TargetEntry, child->plan->targetlist, column->varattno - 1)->expr;
    return exprType((Node *)output) == column->vartype ? origin_of(root, child, output) : (Origin){0};
}

static PlanState *running_child(AppendState *node) {
    return node->as_whichplan >= 0 && node->as_whichplan < node->as_nplans ? node->appendplans[node->as_whichplan]
                                                                           : NULL;
}

static Origin origin_of_column(PlanState *root, PlanState *node, const Var *column) {
    if (column->varattno <= InvalidAttrNumber) return (Origin){0};
    Origin here = {(ScanState *)node, column->varattno};
    if (IsA(node, AggState) && ((AggState *)node)->aggstrategy == AGG_HASHED && ((AggState *)node)->table_filled)
        return here;
    if (IsA(node, AppendState)) return origin_in_child(root, running_child((AppendState *)node), column);
    if (column->varno == OUTER_VAR) return origin_in_child(root, outerPlanState(node), column);
    if (column->varno == INNER_VAR) return origin_in_child(root, innerPlanState(node), column);
    switch (nodeTag(node)) {
    case T_SubqueryScanState: return origin_in_child(root, ((SubqueryScanState *)node)->subplan, column);
    case T_BitmapHeapScanState:
    case T_FunctionScanState:
    case T_IndexOnlyScanState:
    case T_IndexScanState:
    case T_SeqScanState:
    case T_ValuesScanState: return here;
    default: return (Origin){0};
    }
}

Origin origin_of(PlanState *root, PlanState *node, Expr *expression) {
    check_stack_depth();
    expression = without_casts(expression);
    if (IsA(expression, Var)) return origin_of_column(root, node, (Var *)expression);
    if (!IsA(expression, Param) || ((Param *)expression)->paramkind != PARAM_EXEC) return (Origin){0};
    Setter setter = {.parameter = ((Param *)expression)->paramid};
    return find_setter(root, &setter) ? origin_of(root, setter.node, setter.value) : (Origin){0};
}

bool constant_value(PlanState *node, Expr *expression, NullableDatum *value) {
    expression = without_casts(expression);
    if (IsA(expression, Const)) {
        *value = (NullableDatum){((Const *)expression)->constvalue, ((Const *)expression)->constisnull};
        return true;
    }
    Param *parameter = IsA(expression, Param) ? (Param *)expression : NULL;
    ParamListInfo list = node->state->es_param_list_info;
    if (!parameter || parameter->paramkind != PARAM_EXTERN || !list || parameter->paramid > list->numParams)
        return false;
    ParamExternData room;
    ParamExternData *given = list->paramFetch ? list->paramFetch(list, parameter->paramid, true, &room)
                                              : &list->params[parameter->paramid - 1];
    *value = (NullableDatum){given->value, given->isnull};
    return given->ptype == parameter->paramtype;
}
