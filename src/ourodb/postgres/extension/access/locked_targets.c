/* Follows the join's conditions down to the scans, and looks for an equality on each column of the primary key.
 *
 * Another unique key wouldn't do. The subquery returns a row's newest version, which may have taken over such a key from
 * another row. But it never follows a row to another primary key.
 */

#include "locked_targets.h"

#include "access/sysattr.h"
#include "miscadmin.h"
#include "utils/rel.h"
#include "utils/typcache.h"

/* The column of a scanned table that a value is a copy of. */
typedef struct {
    Index table; /* Its place in the range table; 0: there is none. */
    AttrNumber column;
    bool is_locked; /* The value has come through the node that locks. */
} Source;

typedef struct {
    PlanState *join;
    PlanState *locker;
} Claim;

static Source source_of(const Claim *claim, PlanState *node, Expr *value);

static Source source_in(const Claim *claim, PlanState *child, AttrNumber number) {
    if (!child || number <= InvalidAttrNumber) return (Source){.table = 0};
    Source source = source_of(claim, child, list_nth_node(TargetEntry, child->plan->targetlist, number - 1)->expr);
    source.is_locked |= child == claim->locker;
    return source;
}

static Source source_of_parameter(const Claim *claim, const Param *parameter) {
    if (parameter->paramkind != PARAM_EXEC || !IsA(claim->join, NestLoopState)) return (Source){.table = 0};
    foreach_node(NestLoopParam, given, ((NestLoop *)claim->join->plan)->nestParams) {
        if (given->paramno == parameter->paramid) return source_of(claim, claim->join, (Expr *)given->paramval);
    }
    return (Source){.table = 0};
}

static Source source_of(const Claim *claim, PlanState *node, Expr *value) {
    check_stack_depth();
    if (IsA(value, RelabelType)) return source_of(claim, node, ((RelabelType *)value)->arg);
    if (IsA(value, Param)) return source_of_parameter(claim, (Param *)value);
    if (!IsA(value, Var)) return (Source){.table = 0};
    const Var *column = (Var *)value;
    /* The two children of a recursive WITH both give its rows. */
    if (IsA(node, RecursiveUnionState)) return (Source){.table = 0};
    if (column->varno == OUTER_VAR) return source_in(claim, outerPlanState(node), column->varattno);
    if (column->varno == INNER_VAR) return source_in(claim, innerPlanState(node), column->varattno);
    switch (nodeTag(node)) {
    case T_CteScanState: return source_in(claim, ((CteScanState *)node)->cteplanstate, column->varattno);
    case T_SubqueryScanState: return source_in(claim, ((SubqueryScanState *)node)->subplan, column->varattno);
    case T_BitmapHeapScanState:
    case T_IndexScanState:
    case T_SeqScanState: return (Source){.table = column->varno, .column = column->varattno};
    default: return (Source){.table = 0};
    }
}

static bool is_source(Source source, Source sought) {
    return source.table == sought.table && source.column == sought.column && source.is_locked == sought.is_locked;
}

/* Whether one of a node's conditions says that a column of the target equals that of the locked row. */
static bool equates(const Claim *claim, PlanState *node, List *conditions, Index target, Form_pg_attribute column) {
    Index locked = ((ExecAuxRowMark *)linitial(((LockRowsState *)claim->locker)->lr_arowMarks))->rowmark->rti;
    Source sides[] = {{.table = target, .column = column->attnum}, {.table = locked, column->attnum, true}};
    foreach_ptr(OpExpr, test, conditions) {
        if (!IsA(test, OpExpr) || test->opno != lookup_type_cache(column->atttypid, TYPECACHE_EQ_OPR)->eq_opr ||
            test->inputcollid != column->attcollation)
            continue;
        Source left = source_of(claim, node, linitial(test->args));
        Source right = source_of(claim, node, lsecond(test->args));
        if (is_source(left, sides[left.is_locked]) && is_source(right, sides[!left.is_locked])) return true;
    }
    return false;
}

bool changes_only_locked_rows(ModifyTableState *change, LockRowsState *node) {
    Relation table = change->resultRelInfo->ri_RelationDesc;
    Claim claim = {.join = outerPlanState(change), .locker = &node->ps};
    if (change->operation != CMD_UPDATE || change->mt_nrels != 1 || list_length(node->lr_arowMarks) != 1 ||
        ((ExecAuxRowMark *)linitial(node->lr_arowMarks))->rowmark->relid != RelationGetRelid(table))
        return false;
    PlanState *tester = claim.join;
    List *conditions = NIL;
    if (IsA(tester, HashJoinState)) {
        conditions = ((HashJoin *)tester->plan)->hashclauses;
    } else if (IsA(tester, NestLoopState) && IsA(innerPlanState(tester), IndexScanState)) {
        tester = innerPlanState(tester);
        conditions = ((IndexScan *)tester->plan)->indexqualorig;
    }
    Bitmapset *key = RelationGetIndexAttrBitmap(table, INDEX_ATTR_BITMAP_PRIMARY_KEY);
    if (!conditions || !key) return false;
    JoinType type = ((JoinState *)claim.join)->jointype;
    if (type != JOIN_INNER && type != JOIN_RIGHT_SEMI) return false;
    for (int member = -1; (member = bms_next_member(key, member)) >= 0;) {
        Form_pg_attribute column =
            TupleDescAttr(RelationGetDescr(table), member + FirstLowInvalidHeapAttributeNumber - 1);
        if (!equates(&claim, tester, conditions, change->resultRelInfo->ri_RangeTableIndex, column)) return false;
    }
    return true;
}
