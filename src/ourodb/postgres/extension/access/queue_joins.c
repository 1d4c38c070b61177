/* A nested semi-join reads its subquery only up to each outer row's match. PostgreSQL leaves the rows after the last of
 * these matches free, so such a subquery can't lock ahead in general.
 *
 * But suppose that the outer side has every row of the subquery's table, and that the two are joined by its primary key.
 * Then each row that the subquery could give has an outer row which no other matches, and the join reads on until it has
 * seen them all. Another unique key wouldn't do: the subquery returns a row's newest version, which may have taken over
 * such a key from another row. It never follows a row to another primary key.
 */

#include "queue_joins.h"

#include "../base/relations.h"

#include "access/sysattr.h"
#include "utils/rel.h"
#include "utils/typcache.h"

/* The column of a scanned table that a value is a copy of. */
typedef struct {
    Relation table; /* NULL: there is none. */
    AttrNumber number;
} Column;

/* Returns the only child of a node that gives some of its child's rows, and no others; or NULL. */
static PlanState *source_of(PlanState *node) {
    switch (nodeTag(node)) {
    case T_CteScanState: return ((CteScanState *)node)->cteplanstate;
    case T_SubqueryScanState: return ((SubqueryScanState *)node)->subplan;
    case T_IncrementalSortState:
    case T_LimitState:
    case T_LockRowsState:
    case T_MaterialState:
    case T_SortState: return outerPlanState(node);
    default: return NULL;
    }
}

/* Returns the variable that an expression merely copies, or NULL. */
static const Var *variable_of(const Expr *value) {
    if (IsA(value, RelabelType)) value = ((RelabelType *)value)->arg;
    return IsA(value, Var) && ((Var *)value)->varattno > InvalidAttrNumber ? (Var *)value : NULL;
}

static const Var *variable_in(List *results, const Var *reference) {
    return variable_of(list_nth_node(TargetEntry, results, reference->varattno - 1)->expr);
}

/* Follows a reference to one of a node's results down to the scan. */
static Column column_of(PlanState *node, const Var *reference) {
    const Var *value = variable_in(node->plan->targetlist, reference);
    if (value && source_of(node)) return column_of(source_of(node), value);
    if (value && IsA(node, IndexOnlyScanState)) value = variable_in(((IndexOnlyScan *)node->plan)->indextlist, value);
    bool is_scan = IsA(node, SeqScanState) || IsA(node, IndexScanState) || IsA(node, IndexOnlyScanState) ||
                   IsA(node, BitmapHeapScanState);
    return value && is_scan ? (Column){((ScanState *)node)->ss_currentRelation, value->varattno} : (Column){0};
}

static bool has_all_rows(PlanState *node) {
    if (node->plan->qual) return false;
    switch (nodeTag(node)) {
    case T_SeqScanState: return true;
    case T_IndexScanState:
        return !((IndexScan *)node->plan)->indexqual &&
               !RelationGetIndexPredicate(((IndexScanState *)node)->iss_RelationDesc);
    case T_IndexOnlyScanState:
        return !((IndexOnlyScan *)node->plan)->indexqual &&
               !RelationGetIndexPredicate(((IndexOnlyScanState *)node)->ioss_RelationDesc);
    default: return false;
    }
}

/* A deferrable key may have duplicates for a while. */
static bool is_primary_key(Column column) {
    if (!table_is_stored(column.table) || !OidIsValid(RelationGetPrimaryKeyIndex(column.table, false))) return false;
    Bitmapset *key = RelationGetIndexAttrBitmap(column.table, INDEX_ATTR_BITMAP_PRIMARY_KEY);
    return bms_num_members(key) == 1 && bms_is_member(column.number - FirstLowInvalidHeapAttributeNumber, key);
}

static Column column_of_side(PlanState *join, const Var *side) {
    return column_of(side->varno == OUTER_VAR ? outerPlanState(join) : innerPlanState(join), side);
}

static bool equates_primary_keys(PlanState *join, const OpExpr *test) {
    if (!IsA(test, OpExpr) || list_length(test->args) != 2) return false;
    const Var *left = variable_of(linitial(test->args));
    const Var *right = variable_of(lsecond(test->args));
    if (!left || !right || left->varno == right->varno) return false;
    Column column = column_of_side(join, left);
    Column other = column_of_side(join, right);
    if (!column.table || column.table != other.table || column.number != other.number) return false;
    Form_pg_attribute type = TupleDescAttr(RelationGetDescr(column.table), column.number - 1);
    return test->opno == lookup_type_cache(type->atttypid, TYPECACHE_EQ_OPR)->eq_opr &&
           test->inputcollid == type->attcollation && is_primary_key(column);
}

/* Without Materialize or a WITH, a nested loop restarts the subquery for each outer row. */
static bool keeps_inner_rows(PlanState *join) {
    PlanState *inner = innerPlanState(join);
    return !((NestLoop *)join->plan)->nestParams && (IsA(inner, MaterialState) || IsA(inner, CteScanState));
}

bool queue_join_reads_all(PlanState *join) {
    List *tests = ((Join *)join->plan)->joinqual;
    return keeps_inner_rows(join) && list_length(tests) == 1 && has_all_rows(outerPlanState(join)) &&
           equates_primary_keys(join, linitial(tests));
}
