/* Refuses to order or judge stored rows by their xmin.
 *
 * A transaction that never asks for its id leaves its server's local one in xmin. That has no order over servers, and no
 * snapshot knows it, so a sync by xmin would lose rows without an error. Tests for equality stay.
 *
 * `levels` lists the queries around an expression, the innermost first.
 */

#include "xmin_order.h"

#include "../base/errors.h"
#include "../base/servers.h"
#include "../transaction/xmins.h"

#include "access/sysattr.h"
#include "access/transam.h"
#include "catalog/pg_class.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "optimizer/paths.h"
#include "optimizer/planner.h"
#include "parser/parse_coerce.h"
#include "parser/parsetree.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"

static planner_hook_type next_planner;
static set_rel_pathlist_hook_type next_paths;

/* The text of the query that is being checked, or NULL. */
static const char *query_text;

/* The session has planned a query that reads a stored row's xmin, so it may hold copies of one. */
static bool has_read_xmin;

static bool stems_from_xmin(Node *node, List *levels);

static List *levels_in(Query *query, List *levels) { return lcons(query, list_copy(levels)); }

static bool is_xmin(Node *node) { return IsA(node, Var) && ((Var *)node)->varattno == MinTransactionIdAttributeNumber; }

static bool names_xmin(Node *node, void *context) {
    if (node && IsA(node, Query)) return query_tree_walker((Query *)node, names_xmin, NULL, 0);
    return node && (is_xmin(node) || expression_tree_walker(node, names_xmin, NULL));
}

/* PL/pgSQL passes a field of OLD or NEW as a parameter, and only the query's text has its name. */
static bool is_xmin_of_trigger(Node *node) {
    static const char *const NAMES[] = {"old.xmin", "new.xmin", "old.\"xmin\"", "new.\"xmin\""};
    if (!query_text || !IsA(node, Param) || ((Param *)node)->paramtype != XIDOID) return false;
    const char *name = query_text + strnlen(query_text, Max(((Param *)node)->location, 0));
    for (size_t i = 0; i < lengthof(NAMES); i++) {
        if (pg_strncasecmp(name, NAMES[i], strlen(NAMES[i])) == 0) return true;
    }
    return false;
}

/* Whether a variable, a parameter, a column or the result of a user's function may hold a copy of an xmin. */
static bool may_be_copy(Node *node) {
    if (!has_read_xmin) return false;
    bool is_opaque = (IsA(node, Param) && ((Param *)node)->paramkind == PARAM_EXTERN) ||
                     (IsA(node, Var) && ((Var *)node)->varattno > 0) ||
                     (IsA(node, FuncExpr) && ((FuncExpr *)node)->funcid >= FirstNormalObjectId);
    return is_opaque && (exprType(node) == XIDOID || exprType(node) == XIDARRAYOID);
}

static bool names_any_xmin(Node *node, void *context) {
    if (node && IsA(node, Query)) return query_tree_walker((Query *)node, names_any_xmin, NULL, 0);
    return node && (is_xmin(node) || is_xmin_of_trigger(node) || may_be_copy(node) ||
                    expression_tree_walker(node, names_any_xmin, NULL));
}

/* Column 0 is the whole row. */
static bool returns_xmin(Query *query, AttrNumber column, List *levels) {
    List *results = query->commandType == CMD_SELECT ? query->targetList : query->returningList;
    return stems_from_xmin(column ? (Node *)get_tle_by_resno(results, column) : (Node *)results,
                           levels_in(query, levels));
}

static bool cte_returns_xmin(const RangeTblEntry *entry, AttrNumber column, List *levels) {
    levels = list_copy_tail(levels, entry->ctelevelsup);
    foreach_node(CommonTableExpr, cte, levels && !entry->self_reference ? ((Query *)linitial(levels))->cteList : NIL) {
        if (strcmp(cte->ctename, entry->ctename) == 0) return returns_xmin((Query *)cte->ctequery, column, levels);
    }
    return false;
}

static bool column_stems_from_xmin(Var *var, List *levels) {
    levels = list_copy_tail(levels, var->varlevelsup);
    if (!levels || IS_SPECIAL_VARNO(var->varno)) return false;
    Query *query = linitial(levels);
    AttrNumber column = var->varattno;
    foreach_node(RangeTblEntry, branch, query->setOperations ? query->rtable : NIL) {
        if (branch->subquery && returns_xmin(branch->subquery, column, levels)) return true;
    }
    RangeTblEntry *entry = rt_fetch(var->varno, query->rtable);
    List *aliases = entry->rtekind == RTE_JOIN ? entry->joinaliasvars : entry->groupexprs;
    switch (entry->rtekind) {
    case RTE_RELATION:
        if (entry->relid < FirstNormalObjectId) return false;
        return is_xmin((Node *)var) ? get_rel_persistence(entry->relid) != RELPERSISTENCE_TEMP
                                    : may_be_copy((Node *)var);
    case RTE_SUBQUERY: return entry->subquery && returns_xmin(entry->subquery, column, levels);
    case RTE_CTE: return cte_returns_xmin(entry, column, levels);
    case RTE_FUNCTION: return stems_from_xmin((Node *)entry->functions, levels);
    case RTE_VALUES: return stems_from_xmin((Node *)entry->values_lists, levels);
    default: return aliases && column > 0 && stems_from_xmin(list_nth(aliases, column - 1), levels);
    }
}

/* A truth value or a count tells nothing of the order. */
static bool stems_from_xmin(Node *node, List *levels) {
    if (!node) return false;
    if (!IsA(node, Var) && may_be_copy(node)) return true;
    switch (nodeTag(node)) {
    case T_Var: return column_stems_from_xmin((Var *)node, levels);
    case T_Param: return is_xmin_of_trigger(node);
    case T_SubPlan: return false;
    case T_Query: return returns_xmin((Query *)node, 1, levels);
    case T_Aggref:
        if (((Aggref *)node)->aggfnoid == F_COUNT_ANY) return false;
        break;
    case T_WindowFunc:
        if (((WindowFunc *)node)->winfnoid == F_COUNT_ANY) return false;
        break;
    case T_CaseExpr:
        foreach_node(CaseWhen, branch, ((CaseExpr *)node)->args) {
            if (stems_from_xmin((Node *)branch->result, levels)) return true;
        }
        return stems_from_xmin((Node *)((CaseExpr *)node)->defresult, levels);
    case T_OpExpr:
    case T_FuncExpr:
    case T_DistinctExpr:
    case T_ScalarArrayOpExpr:
    case T_NullTest:
    case T_SubLink:
        if (exprType(node) == BOOLOID) return false;
        break;
    default: break;
    }
    return expression_tree_walker(node, stems_from_xmin, levels);
}

static bool is_among(const char *name, const char *names) { return name && strstr(names, psprintf(" %s ", name)); }

static bool compares_order(const char *operator) { return is_among(operator, " < <= > >= "); }

static bool function_orders(Oid function) {
    return function < FirstNormalObjectId &&
           is_among(get_func_name(function),
                    " min max age xid8cmp pg_visible_in_snapshot txid_visible_in_snapshot pg_xact_status txid_status"
                    " pg_xact_commit_timestamp pg_xact_commit_timestamp_origin ");
}

static Node *without_casts(Node *node) {
    if (IsA(node, CoerceViaIO)) return without_casts((Node *)((CoerceViaIO *)node)->arg);
    if (IsA(node, RelabelType)) return without_casts((Node *)((RelabelType *)node)->arg);
    return node;
}

static bool is_zero(Node *node) {
    Const *number = (Const *)node;
    return IsA(node, Const) && number->constbyval && !number->constisnull && number->constvalue == 0;
}

/* `age(xmin) = 0` finds the own rows, and `xmin::text::bigint > 0` all rows. Both need no order. */
static bool is_harmless(OpExpr *test) {
    if (list_length(test->args) != 2) return false;
    Node *left = linitial(test->args), *right = lsecond(test->args);
    if (!is_zero(left) && !is_zero(right)) return false;
    Node *tested = is_zero(right) ? left : right;
    if (!IsA(tested, FuncExpr) || ((FuncExpr *)tested)->funcid != F_AGE_XID) return is_xmin(without_casts(tested));
    Node *id = linitial(((FuncExpr *)tested)->args);
    return (test->opfuncid == F_INT4EQ || test->opfuncid == F_INT4NE) && (IsA(id, Var) || IsA(id, Param));
}

static bool operator_orders(const OpExpr *call) {
    const char *name = get_opname(call->opno);
    if (is_among(name, " - ")) return TypeCategory(call->opresulttype) == TYPCATEGORY_NUMERIC;
    if (is_among(name, " <@ ")) return TypeCategory(exprType(llast(call->args))) == TYPCATEGORY_RANGE;
    if (is_among(name, " @> ")) return TypeCategory(exprType(linitial(call->args))) == TYPCATEGORY_RANGE;
    return compares_order(name);
}

/* The expressions whose order a node depends on. */
static List *ordered_by(Node *node) {
    switch (nodeTag(node)) {
    case T_OpExpr: return operator_orders((OpExpr *)node) ? ((OpExpr *)node)->args : NIL;
    case T_FuncExpr: return function_orders(((FuncExpr *)node)->funcid) ? ((FuncExpr *)node)->args : NIL;
    case T_WindowFunc: return function_orders(((WindowFunc *)node)->winfnoid) ? ((WindowFunc *)node)->args : NIL;
    case T_MinMaxExpr: return ((MinMaxExpr *)node)->args;
    case T_RowCompareExpr: return list_concat_copy(((RowCompareExpr *)node)->largs, ((RowCompareExpr *)node)->rargs);
    case T_ScalarArrayOpExpr: {
        ScalarArrayOpExpr *test = (ScalarArrayOpExpr *)node;
        return compares_order(get_opname(test->opno)) ? test->args : NIL;
    }
    case T_SubLink: {
        SubLink *link = (SubLink *)node;
        return link->operName && compares_order(strVal(llast(link->operName))) ? list_make1(link->subselect) : NIL;
    }
    case T_Aggref: {
        Aggref *call = (Aggref *)node;
        return function_orders(call->aggfnoid) ? call->args : get_sortgrouplist_exprs(call->aggorder, call->args);
    }
    case T_Query: {
        Query *query = (Query *)node;
        List *clauses = query->sortClause;
        foreach_node(WindowClause, window, query->windowClause) {
            clauses = list_concat_copy(clauses, window->orderClause);
        }
        return get_sortgrouplist_exprs(clauses, query->targetList);
    }
    default: return NIL;
    }
}

static void check_node(Node *node, List *levels) {
    if (stems_from_xmin((Node *)ordered_by(node), levels))
        refuse("ordering or judging rows by xmin", "Add a column with DEFAULT pg_current_xact_id(), and use that.");
}

static bool refuse_order(Node *node, List *levels) {
    if (!node || (IsA(node, OpExpr) && is_harmless((OpExpr *)node))) return false;
    if (IsA(node, Query)) levels = levels_in((Query *)node, levels);
    if (!has_read_xmin && (is_xmin(node) || is_xmin_of_trigger(node)) && stems_from_xmin(node, levels)) {
        has_read_xmin = true;
        /* The session's earlier plans weren't checked for copies. */
        ResetPlanCache();
    }
    check_node(node, levels);
    if (IsA(node, Query)) return query_tree_walker((Query *)node, refuse_order, levels, 0);
    return expression_tree_walker(node, refuse_order, levels);
}

/* A user's function may ask too. Those that return a UUID are the usual defaults of keys, and don't. */
static bool may_ask_for_id(Node *node, void *context) {
    if (node && IsA(node, Query)) return query_tree_walker((Query *)node, may_ask_for_id, NULL, 0);
    if (node && is_xmin_of_trigger(node)) return true;
    Oid function = node && IsA(node, FuncExpr) ? ((FuncExpr *)node)->funcid : InvalidOid;
    return function == F_PG_CURRENT_XACT_ID || function == F_PG_CURRENT_XACT_ID_IF_ASSIGNED ||
           function == F_TXID_CURRENT || function == F_TXID_CURRENT_IF_ASSIGNED ||
           (function >= FirstNormalObjectId && exprType(node) != UUIDOID) ||
           expression_tree_walker(node, may_ask_for_id, NULL);
}

static void check_tree(Node *node, List *levels) {
    if (!names_any_xmin(node, NULL)) return;
    refuse_order(node, levels);
    if (names_xmin(node, NULL) && may_ask_for_id(node, NULL)) xmins_expect_comparisons();
}

static PlannedStmt *on_plan(Query *query, const char *text, int options, ParamListInfo parameters) {
    query_text = text;
    check_tree((Node *)query, NIL);
    return next_planner(query, text, options, parameters);
}

/* The bodies of inlined SQL functions never pass on_plan. */
static void on_paths(PlannerInfo *root, RelOptInfo *relation, Index index, RangeTblEntry *entry) {
    query_text = NULL;
    List *conditions = list_concat_copy(relation->baserestrictinfo, relation->joininfo);
    foreach_node(RestrictInfo, condition, conditions) {
        check_tree((Node *)condition->clause, list_make1(root->parse));
    }
    if (names_xmin((Node *)relation->reltarget->exprs, NULL)) {
        check_tree((Node *)root->parse->targetList, list_make1(root->parse));
        check_node((Node *)root->parse, list_make1(root->parse));
    }
    if (next_paths) next_paths(root, relation, index, entry);
}

void xmin_order_init(void) {
    next_planner = planner_hook ? planner_hook : standard_planner;
    planner_hook = on_plan;
    next_paths = set_rel_pathlist_hook;
    set_rel_pathlist_hook = on_paths;
}
