/* Decides whether an index's expressions may come to give other results.
 *
 * Many of PostgreSQL's own immutable functions can drift, so this lists what can't. The list only saves time.
 */

#include "index_drift.h"

#include "column_forms.h"

#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

static bool function_may_drift(Oid function, void *context) {
    Oid collation = *(Oid *)context;
    switch (function) {
    case F_BPCHAREQ:
    case F_BPCHARNE:
    case F_TEXTEQ:
    case F_TEXTNE: return OidIsValid(collation) && !get_collation_isdeterministic(collation);
    case F_BTRIM_TEXT:
    case F_ENUM_EQ:
    case F_ENUM_NE:
    case F_JSONB_OBJECT_FIELD:
    case F_JSONB_OBJECT_FIELD_TEXT:
    case F_TEXTCAT: return false;
    case F_LOWER_TEXT:
    case F_UPPER_TEXT: return !collation_is_built_in(collation);
    /* The leakproof functions are plain comparisons, widening casts and digests. */
    default:
        return function >= FirstGenbkiObjectId || !get_func_leakproof(function) || !collation_is_built_in(collation);
    }
}

static bool expression_may_drift(Node *node, void *context) {
    if (!node) return false;
    switch (nodeTag(node)) {
    /* A whole row gains and loses columns. */
    case T_Var: return ((Var *)node)->varattno == InvalidAttrNumber || type_is_rowtype(((Var *)node)->vartype);
    case T_ArrayCoerceExpr:
    case T_ArrayExpr:
    case T_BooleanTest:
    case T_BoolExpr:
    case T_CaseExpr:
    case T_CaseTestExpr:
    case T_CoalesceExpr:
    case T_Const:
    case T_FuncExpr:
    case T_List:
    case T_NullTest:
    case T_OpExpr:
    case T_RelabelType:
    case T_ScalarArrayOpExpr:
        return check_functions_in_node(node, function_may_drift, &(Oid){exprInputCollation(node)}) ||
               expression_tree_walker(node, expression_may_drift, context);
    default: return true;
    }
}

/* Returns an expression as the user wrote it. The index's copy hides inlined functions, and calls with constants. */
static Node *stored_expression(Relation index, AttrNumber column) {
    bool is_null;
    Datum tree = SysCacheGetAttr(INDEXRELID, index->rd_indextuple, column, &is_null);
    return is_null ? NULL : stringToNode(TextDatumGetCString(tree));
}

bool index_may_drift(Relation index) {
    return expression_may_drift(stored_expression(index, Anum_pg_index_indexprs), NULL) ||
           expression_may_drift(stored_expression(index, Anum_pg_index_indpred), NULL);
}

static bool is_of_user(Oid object, void *context) { return object >= FirstNormalObjectId; }

static bool has_users_part(Node *node, void *context) {
    if (!node) return false;
    if ((IsA(node, Const) || IsA(node, Var)) && exprType(node) == REGCONFIGOID)
        return IsA(node, Var) || is_of_user(DatumGetObjectId(((Const *)node)->constvalue), NULL);
    return check_functions_in_node(node, is_of_user, NULL) || expression_tree_walker(node, has_users_part, NULL);
}

bool index_is_built_in(Relation index) {
    return !has_users_part(stored_expression(index, Anum_pg_index_indexprs), NULL) &&
           !has_users_part(stored_expression(index, Anum_pg_index_indpred), NULL);
}

bool index_calls_users_code(const IndexInfo *info) {
    return has_users_part((Node *)info->ii_Expressions, NULL) || has_users_part((Node *)info->ii_Predicate, NULL);
}
