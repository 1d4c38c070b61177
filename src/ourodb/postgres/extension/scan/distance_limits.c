/* Applications ask for the nearest rows within a threshold, as in `WHERE 1 - (embedding <=> $1) > 0.8`. Often fewer rows
 * pass than the LIMIT allows, and a search that didn't understand the condition would go through the whole index.
 *
 * So this file solves comparisons whose sides are linear in the distance. It computes with plain doubles, and never runs
 * a condition on a row: an error, such as an overflow, could betray a row that row security hides.
 */

#include "distance_limits.h"

#include <math.h>

#include "access/transam.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"

/* The executor rounds in another order, so the limit leaves this share of each constant as a margin. */
static const double ROUNDING_SHARE = 1e-9;

typedef struct {
    PlanState *node;
    OpExpr *distance;
    ScanKey order;
} OrderedScan;

/* The value slope × distance + constant. NaN stands for an expression of any other kind. */
typedef struct {
    double slope;
    double constant;
    double margin;
} Line;

static const Line NO_LINE = {NAN, NAN, NAN};

/* Computes an expression that has one value for the whole scan. False: it is of another kind, or null. */
static bool evaluate(const OrderedScan *scan, Node *expression, Datum *value) {
    if (contain_var_clause(expression) || contain_volatile_functions(expression) || contain_subplans(expression))
        return false;
    bool is_null;
    ExprState *state = ExecInitExprWithParams((Expr *)expression, scan->node->state->es_param_list_info);
    *value = ExecEvalExpr(state, scan->node->ps_ExprContext, &is_null);
    return !is_null;
}

static Node *operand_of(const OpExpr *distance, bool is_indexed) {
    Node *left = linitial(distance->args);
    return contain_var_clause(left) == is_indexed ? left : lsecond(distance->args);
}

/* Drivers send the query's vector once for each place where the statement names it, so only the values are equal. */
static bool is_distance(const OrderedScan *scan, OpExpr *operation) {
    if (operation->opno != scan->distance->opno) return false;
    if (!equal(operand_of(operation, true), operand_of(scan->distance, true))) return false;
    Node *query = operand_of(operation, false);
    if (equal(query, operand_of(scan->distance, false))) return true;
    Datum value;
    return evaluate(scan, query, &value) && datum_image_eq(value, scan->order->sk_argument, false, -1);
}

static Line sum_of(Line left, Line right) {
    return (Line){left.slope + right.slope, left.constant + right.constant, left.margin + right.margin};
}

static Line multiple_of(Line line, double factor) {
    return (Line){line.slope * factor, line.constant * factor, line.margin * fabs(factor)};
}

/* The name of a built-in operator, or "" for any other expression. */
static const char *operator_of(Node *node) {
    return IsA(node, OpExpr) && ((OpExpr *)node)->opno < FirstGenbkiObjectId ? get_opname(((OpExpr *)node)->opno) : "";
}

static Line line_of(const OrderedScan *scan, Node *node) {
    Oid type = exprType(node);
    if (type != FLOAT8OID && type != FLOAT4OID) return NO_LINE;
    Datum value;
    if (evaluate(scan, node, &value)) {
        double constant = type == FLOAT8OID ? DatumGetFloat8(value) : DatumGetFloat4(value);
        return (Line){0, constant, ROUNDING_SHARE * fabs(constant)};
    }
    if (IsA(node, OpExpr) && is_distance(scan, (OpExpr *)node)) return (Line){.slope = 1};
    const char *name = operator_of(node);
    if (strlen(name) != 1 || !strchr("+-*/", *name)) return NO_LINE;
    List *operands = ((OpExpr *)node)->args;
    Line left = list_length(operands) == 2 ? line_of(scan, linitial(operands)) : (Line){0};
    Line right = line_of(scan, llast(operands));
    if (*name == '+' || *name == '-') return sum_of(left, multiple_of(right, *name == '+' ? 1 : -1));
    if (right.slope == 0) return multiple_of(left, *name == '*' ? right.constant : 1 / right.constant);
    return *name == '*' && left.slope == 0 ? multiple_of(right, left.constant) : NO_LINE;
}

static double limit_of_condition(const OrderedScan *scan, Node *condition) {
    const char *name = operator_of(condition);
    bool is_less = strcmp(name, "<") == 0 || strcmp(name, "<=") == 0;
    if (!is_less && strcmp(name, ">") != 0 && strcmp(name, ">=") != 0) return INFINITY;
    Node *lesser = is_less ? get_leftop(condition) : get_rightop(condition);
    Node *greater = is_less ? get_rightop(condition) : get_leftop(condition);
    Line excess = sum_of(line_of(scan, lesser), multiple_of(line_of(scan, greater), -1));
    double limit = (excess.margin - excess.constant) / excess.slope;
    return excess.slope > 0 && isfinite(limit) ? limit : INFINITY;
}

double distance_limit_of(ScanState *node, ScanKey order) {
    if (!node || order->sk_flags & SK_ISNULL) return INFINITY;
    IndexScan *plan = castNode(IndexScan, node->ps.plan);
    OrderedScan scan = {&node->ps, linitial_node(OpExpr, plan->indexorderbyorig), order};
    double limit = INFINITY;
    foreach_ptr(Node, condition, plan->scan.plan.qual) limit = fmin(limit, limit_of_condition(&scan, condition));
    return limit;
}
