/* Traces columns down through a plan's nodes, and parameters to the join or subquery that sets them. It runs no
 * function.
 */

#include "origins.h"

#include "changed_rows.h"
#include "run_ahead.h"
#include "sorted_rows.h"

#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef struct {
    int parameter;
    PlanState *node;
    Expr *value;
    SubPlan *subquery; /* NULL for a nested loop. */
} Setter;

typedef struct {
    Origin *origin;
    PlanState *node;
    bool has_failed;
} Trace;

static Expr *trace_in(Origin *origin, PlanState *node, Expr *expression);

/* Strips the casts that keep a value's bits, unless it is too long. */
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

/* Each partition may have a copy of a subquery. The running one counts, and of those in one node the first. */
static bool find_setter(PlanState *node, Setter *setter) {
    PlanState *running = IsA(node, AppendState) ? running_child((AppendState *)node) : NULL;
    if (running && find_setter(running, setter)) return true;
    foreach_node(NestLoopParam, given, IsA(node, NestLoopState) ? ((NestLoop *)node->plan)->nestParams : NIL) {
        if (given->paramno == setter->parameter) setter->value = (Expr *)given->paramval;
    }
    foreach_node(SubPlanState, subquery, node->subPlan) {
        foreach_int(parameter, subquery->subplan->parParam) {
            if (parameter != setter->parameter || setter->value) continue;
            setter->value = list_nth(subquery->subplan->args, foreach_current_index(parameter));
            setter->subquery = subquery->subplan;
        }
    }
    setter->node = node;
    return setter->value || planstate_tree_walker(node, find_setter, setter);
}

static Expr *take_column(Origin *origin, PlanState *node, const Var *column) {
    if (origin->node && origin->node != node) return NULL;
    origin->node = node;
    Param *parameter = makeNode(Param);
    parameter->paramkind = PARAM_EXEC;
    parameter->paramid = list_length(origin->columns);
    parameter->paramtype = column->vartype;
    origin->columns = lappend_int(origin->columns, column->varattno);
    return (Expr *)parameter;
}

static Expr *trace_in_child(Origin *origin, PlanState *child, const Var *column) {
    if (!child || column->varattno > list_length(child->plan->targetlist)) return NULL;
    Expr *output = list_nth_node(TargetEntry, child->plan->targetlist, column->varattno - 1)->expr;
    if (exprType((Node *)output) != column->vartype) return NULL;
    RowBuffer *buffer = row_buffer_of(child);
    if (buffer && buffer->position > 0) {
        origin->buffer = buffer;
        return take_column(origin, child, column);
    }
    if (!origin->gather && is_gather(child)) origin->gather = child;
    if (IsA(child, ModifyTableState)) output = changed_row_argument((ModifyTableState *)child, NULL, output);
    return trace_in(origin, child, output);
}

/* Only a buffer has the ctids of the coming rows. */
static Expr *take_old_column(Origin *origin, PlanState *input, const Var *column) {
    RowBuffer *buffer = row_buffer_of(input);
    if (!buffer || buffer->position == 0) {
        origin->unfilled = buffer;
        return NULL;
    }
    origin->buffer = buffer;
    return take_column(origin, input, &(Var){.varattno = -column->varattno, .vartype = column->vartype});
}

/* Where a plan may stop early, a buffer holds only the few rows that it is sure to ask for. A query that locks rows then
 * takes the coming ones from the sort itself.
 */
static bool ends_at_sort(PlanState *root, PlanState *node) {
    return node->state->es_plannedstmt->rowMarks && sort_can_show_rows(node) &&
           run_ahead_rows(root, node, run_ahead_fetched_count(root)) != ALL_ROWS;
}

static Expr *trace_column(Origin *origin, PlanState *node, const Var *column) {
    if (column->varattno <= InvalidAttrNumber) return NULL;
    if (IsA(node, ModifyTableState)) {
        /* A later trace may end at a constant in an outer change, which has no ctids for the columns taken so far. */
        if (!origin->node) origin->change = (ModifyTableState *)node;
        if (column->varno == OLD_ROW_VAR) return take_old_column(origin, outerPlanState(node), column);
    }
    if (IsA(node, AggState) && ((AggState *)node)->aggstrategy == AGG_HASHED && ((AggState *)node)->table_filled)
        return take_column(origin, node, column);
    if (ends_at_sort(origin->root, node)) return take_column(origin, node, column);
    if (IsA(node, AppendState)) return trace_in_child(origin, running_child((AppendState *)node), column);
    if (IsA(node, RecursiveUnionState) && ((RecursiveUnionState *)node)->recursing)
        return trace_in_child(origin, innerPlanState(node), column);
    if (IsA(node, CteScanState) && !((CteScanState *)node)->leader->eof_cte)
        return trace_in_child(origin, ((CteScanState *)node)->cteplanstate, column);
    /* The actions of a MERGE call their input the inner side. */
    if (column->varno == OUTER_VAR || (column->varno == INNER_VAR && IsA(node, ModifyTableState)))
        return trace_in_child(origin, outerPlanState(node), column);
    if (column->varno == INNER_VAR) return trace_in_child(origin, innerPlanState(node), column);
    switch (nodeTag(node)) {
    case T_SubqueryScanState: return trace_in_child(origin, ((SubqueryScanState *)node)->subplan, column);
    case T_BitmapHeapScanState:
    case T_CteScanState:
    case T_FunctionScanState:
    case T_IndexOnlyScanState:
    case T_IndexScanState:
    case T_SeqScanState:
    case T_TableFuncScanState:
    case T_ValuesScanState:
    case T_WorkTableScanState: return take_column(origin, node, column);
    default: return NULL;
    }
}

static Expr *trace_argument(Origin *origin, PlanState *node, const SubPlan *subquery, Expr *argument) {
    if (IsA(node, ModifyTableState)) argument = changed_row_argument((ModifyTableState *)node, subquery, argument);
    return trace_in(origin, node, argument);
}

static Expr *trace_parameter(Origin *origin, PlanState *node, Param *parameter) {
    NullableDatum given;
    if (constant_value(node, (Expr *)parameter, &given)) {
        Oid type = parameter->paramtype;
        return (Expr *)makeConst(type, -1, parameter->paramcollid, get_typlen(type), given.value, given.isnull,
                                 get_typbyval(type));
    }
    Setter setter = {.parameter = parameter->paramid};
    if (parameter->paramkind != PARAM_EXEC || !find_setter(origin->root, &setter)) return NULL;
    if (!origin->join && IsA(setter.node, NestLoopState)) origin->join = (NestLoopState *)setter.node;
    return trace_argument(origin, setter.node, setter.subquery, setter.value);
}

/* A function of arrays or records may call a user's. */
static bool is_impure(Oid function, void *context) {
    if (function >= FirstGenbkiObjectId) return true;
    HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
    Form_pg_proc form = (Form_pg_proc)GETSTRUCT(row);
    bool is_pure = form->prolang == INTERNALlanguageId && form->provolatile == PROVOLATILE_IMMUTABLE;
    for (int i = 0; i < form->pronargs; i++) {
        Oid type = form->proargtypes.values[i];
        is_pure &= type == CSTRINGOID || type == ANYENUMOID || get_typtype(type) != TYPTYPE_PSEUDO;
    }
    ReleaseSysCache(row);
    return !is_pure;
}

/* Whether a call may run early. Others may send a notice, or take long for a row that the plan leaves out. */
static bool is_cheap(const FuncExpr *call) {
    switch (call->funcid) {
    case F_ABS_INT4:
    case F_ABS_INT8:
    case F_BTRIM_TEXT:
    case F_DATE_TIMESTAMP:
    case F_DATE_TRUNC_TEXT_TIMESTAMP:
    case F_DATERANGE_DATE_DATE:
    case F_DATERANGE_DATE_DATE_TEXT:
    case F_LEFT:
    case F_LOWER_TEXT:
    case F_MD5_TEXT:
    case F_RIGHT:
    case F_SPLIT_PART:
    case F_SUBSTR_TEXT_INT4:
    case F_SUBSTR_TEXT_INT4_INT4:
    case F_SUBSTRING_TEXT_INT4:
    case F_SUBSTRING_TEXT_INT4_INT4:
    case F_TSRANGE_TIMESTAMP_TIMESTAMP:
    case F_TSRANGE_TIMESTAMP_TIMESTAMP_TEXT:
    case F_TSTZRANGE_TIMESTAMPTZ_TIMESTAMPTZ:
    case F_TSTZRANGE_TIMESTAMPTZ_TIMESTAMPTZ_TEXT:
    case F_UPPER_TEXT: return true;
    default: return call->funcformat == COERCE_EXPLICIT_CAST || call->funcformat == COERCE_IMPLICIT_CAST;
    }
}

static bool is_volatile(Oid function, void *context) { return func_volatile(function) == PROVOLATILE_VOLATILE; }

static bool may_run_early(Node *node, Origin *origin) {
    /* An empty query sends a notice. */
    if (IsA(node, CoerceViaIO) && exprType(node) == TSQUERYOID) return false;
    switch (nodeTag(node)) {
    case T_ArrayExpr:
    case T_BoolExpr:
    case T_BooleanTest:
    case T_CaseExpr:
    case T_CaseTestExpr:
    case T_CaseWhen:
    case T_CoalesceExpr:
    case T_CoerceViaIO:
    case T_Const:
    case T_FuncExpr:
    case T_List:
    case T_NullIfExpr:
    case T_NullTest:
    case T_OpExpr:
    case T_RelabelType:
    case T_ScalarArrayOpExpr: break;
    case T_ArrayCoerceExpr:
    case T_DistinctExpr:
    case T_FieldSelect:
    case T_MinMaxExpr:
    case T_SQLValueFunction:
    case T_SubscriptingRef: origin->has_calls = true; break;
    default: return false;
    }
    if ((!IsA(node, FuncExpr) || is_cheap((FuncExpr *)node)) && !check_functions_in_node(node, is_impure, NULL))
        return true;
    origin->has_calls = true;
    return !check_functions_in_node(node, is_volatile, NULL);
}

static Node *trace_part(Node *part, Trace *trace) {
    if (!part) return NULL;
    Node *copy = NULL;
    if (IsA(part, Var)) copy = (Node *)trace_column(trace->origin, trace->node, (Var *)part);
    else if (IsA(part, Param)) copy = (Node *)trace_parameter(trace->origin, trace->node, (Param *)part);
    else if (may_run_early(part, trace->origin)) copy = expression_tree_mutator(part, trace_part, trace);
    trace->has_failed |= !copy;
    return copy;
}

static Expr *trace_in(Origin *origin, PlanState *node, Expr *expression) {
    check_stack_depth();
    Trace trace = {origin, node, false};
    Node *copy = trace_part((Node *)expression, &trace);
    return trace.has_failed ? NULL : (Expr *)copy;
}

/* Whether the plan is sure to run this node for each row of the origin: the rows are in the buffer of a nested loop, and
 * the node is its inner side; or they are in the node's own buffer, as those of an upsert.
 */
static bool runs_for_each_row(const Origin *origin, PlanState *node) {
    if (origin->buffer && IsA(node, ModifyTableState)) return origin->node == outerPlanState(node);
    if (!origin->buffer || !origin->join || origin->node != outerPlanState(origin->join)) return false;
    PlanState *inner = innerPlanState(origin->join);
    return node == (IsA(inner, MemoizeState) ? outerPlanState(inner) : inner);
}

Expr *origin_trace(Origin *origin, PlanState *node, Expr *expression) {
    Origin extended = *origin;
    extended.columns = list_copy(origin->columns);
    Expr *traced = trace_in(&extended, node, expression);
    if (extended.has_calls && !runs_for_each_row(&extended, node)) traced = NULL;
    if (traced) *origin = extended;
    origin->join = extended.join;
    origin->gather = extended.gather;
    origin->unfilled = extended.unfilled;
    return traced;
}

static bool is_interpreted(Oid function, void *context) {
    HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
    if (!row) return true;
    Oid language = ((Form_pg_proc)GETSTRUCT(row))->prolang;
    ReleaseSysCache(row);
    return language != INTERNALlanguageId && language != ClanguageId;
}

/* An error in a function in SQL or a procedural language can't be kept for later (error_catch_early). So a coming row
 * must not be passed to one. A call like current_tenant() is the same for each row.
 */
static bool interprets_rows(Node *traced, void *context) {
    if (!traced) return false;
    if (check_functions_in_node(traced, is_interpreted, NULL) && plan_parameters_in(traced)) return true;
    return expression_tree_walker(traced, interprets_rows, context);
}

Expr *origin_trace_in_caller(Origin *origin, const Caller *caller, Expr *expression, bool is_sure) {
    Origin extended = *origin;
    extended.columns = list_copy(origin->columns);
    extended.has_calls = false;
    Expr *traced = trace_argument(&extended, caller->node, caller->subquery, expression);
    if (!traced || (extended.has_calls && (!is_sure || interprets_rows((Node *)traced, NULL)))) return NULL;
    extended.has_calls |= origin->has_calls;
    *origin = extended;
    return traced;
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
