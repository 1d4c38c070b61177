/* Keeps the empty pieces of a table from reading it.
 *
 * Against a page bound, all stored rows lie at (0,1) (ctids.c). So the first piece has all rows, and each later one
 * would scan the table to find none. But a comparison with such a bound is the same for every row. With a constant in
 * the column's place, the planner makes it a filter that runs once, before the scan.
 */

#include "postgres.h"

#include "ctid_ranges.h"

#include "../base/relations.h"
#include "../transaction/ctids.h"

#include "access/sysattr.h"
#include "access/table.h"
#include "catalog/pg_operator_d.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/plancat.h"
#include "parser/parse_relation.h"
#include "parser/parsetree.h"

static get_relation_info_hook_type next_relation_info;

static bool is_users(Oid function, void *context) { return function >= FirstGenbkiObjectId; }

/* A column, a subquery or a user's function may give another row's ctid, which only the row's own can be compared with. */
static bool may_give_ctid_of_row(Node *node, void *context) {
    if (!node) return false;
    if (IsA(node, Param)) return ((Param *)node)->paramkind != PARAM_EXTERN;
    if (IsA(node, Var) || IsA(node, PlaceHolderVar) || IsA(node, SubPlan) || IsA(node, AlternativeSubPlan)) return true;
    return check_functions_in_node(node, is_users, NULL) || expression_tree_walker(node, may_give_ctid_of_row, NULL);
}

/* Above an outer join the column may be null, and so isn't the same for every row. */
static void replace_column(ListCell *operand, Node *bound, const RelOptInfo *relation) {
    Var *column = lfirst(operand);
    if (!IsA(column, Var) || column->varattno != SelfItemPointerAttributeNumber) return;
    if (column->varno != (int)relation->relid || column->varnullingrels || may_give_ctid_of_row(bound, NULL)) return;
    ItemPointer any = palloc_object(ItemPointerData);
    *any = ctid_of_any_row();
    lfirst(operand) = makeConst(TIDOID, -1, InvalidOid, sizeof *any, PointerGetDatum(any), false, false);
}

static bool replace_columns(Node *node, RelOptInfo *relation) {
    Oid test = node && IsA(node, OpExpr) ? ((OpExpr *)node)->opno : InvalidOid;
    if (test == TIDLessOperator || test == TIDLessEqOperator || test == TIDGreaterOperator ||
        test == TIDGreaterEqOperator) {
        List *operands = ((OpExpr *)node)->args;
        replace_column(list_head(operands), lsecond(operands), relation);
        replace_column(list_last_cell(operands), linitial(operands), relation);
    }
    return expression_tree_walker(node, replace_columns, relation);
}

static bool names_ctid(PlannerInfo *root, const RelOptInfo *relation) {
    RangeTblEntry *entry = planner_rt_fetch(relation->relid, root);
    return entry->perminfoindex != 0 &&
           bms_is_member(SelfItemPointerAttributeNumber - FirstLowInvalidHeapAttributeNumber,
                         getRTEPermissionInfo(root->parse->rteperminfos, entry)->selectedCols);
}

/* The planner may evaluate a comparison of constants, and ctids.c could then no longer refuse it for a DELETE. */
static bool is_part_of_change(const PlannerInfo *root) {
    const Query *query = root->parse;
    return changes_stored_rows(query->commandType, query->hasModifyingCTE, query->rowMarks) ||
           (root->parent_root && is_part_of_change(root->parent_root));
}

/* By now the planner has pulled views and subqueries up, and has yet to give the conditions to the scans. */
static void on_relation_info(PlannerInfo *root, Oid oid, bool is_parent, RelOptInfo *relation) {
    if (next_relation_info) next_relation_info(root, oid, is_parent, relation);
    if (relation->reloptkind != RELOPT_BASEREL || !names_ctid(root, relation) || is_part_of_change(root)) return;
    Relation table = table_open(oid, NoLock);
    bool has_stored_partitions =
        table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE && table->rd_rel->relpersistence != RELPERSISTENCE_TEMP;
    if (table_is_stored(table) || has_stored_partitions) replace_columns((Node *)root->parse->jointree, relation);
    table_close(table, NoLock);
}

void ctid_ranges_init(void) {
    next_relation_info = get_relation_info_hook;
    get_relation_info_hook = on_relation_info;
}
