/* Keeps the empty pieces of a table from reading it.
 *
 * Against a page bound, all stored rows lie at (0,1) (ctids.c). So the first piece has all rows, and each later one
 * would scan the table to find none. But a comparison with such a bound is the same for every row. With a constant in
 * the column's place, the planner makes it a filter that runs once, before the scan.
 */

#include "postgres.h"

#include "ctid_ranges.h"

#include "../base/errors.h"
#include "../base/relations.h"
#include "../large_objects/migration.h"
#include "../large_objects/object_tuples.h"
#include "../transaction/ctids.h"

#include "access/sysattr.h"
#include "access/table.h"
#include "catalog/pg_operator_d.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/plancat.h"
#include "parser/parse_relation.h"
#include "parser/parsetree.h"
#include "utils/snapmgr.h"

static get_relation_info_hook_type next_relation_info;

static bool is_users(Oid function, void *context) { return function >= FirstGenbkiObjectId; }

/* A column, a subquery or a user's function may give another row's ctid, which only the row's own can be compared with. */
static bool may_give_ctid_of_row(Node *node, void *context) {
    if (!node) return false;
    if (IsA(node, Param)) return ((Param *)node)->paramkind != PARAM_EXTERN;
    if (IsA(node, Var) || IsA(node, PlaceHolderVar) || IsA(node, SubPlan) || IsA(node, AlternativeSubPlan)) return true;
    return check_functions_in_node(node, is_users, NULL) || expression_tree_walker(node, may_give_ctid_of_row, NULL);
}

/* The ctids of large objects outlast their transaction, so any bound but a constant one may be a row's. */
static bool is_bound_of_pages(Node *bound) {
    const Const *constant = IsA(bound, Const) ? (Const *)bound : NULL;
    return constant && !constant->constisnull && !object_ctid_names_row(DatumGetItemPointer(constant->constvalue));
}

typedef struct {
    Index number; /* In the range table. */
    bool has_large_objects;
} Table;

static bool is_ctid_of(const Node *node, const Table *table) {
    const Var *column = (const Var *)node;
    return IsA(node, Var) && column->varattno == SelfItemPointerAttributeNumber && column->varno == (int)table->number;
}

/* Above an outer join the column may be null, and so isn't the same for every row. */
static void replace_column(ListCell *operand, Node *bound, const Table *table) {
    if (!is_ctid_of(lfirst(operand), table) || lfirst_node(Var, operand)->varnullingrels) return;
    if (may_give_ctid_of_row(bound, NULL)) return;
    if (table->has_large_objects && !is_bound_of_pages(bound)) return;
    ItemPointer any = palloc_object(ItemPointerData);
    *any = ctid_of_any_row();
    lfirst(operand) = makeConst(TIDOID, -1, InvalidOid, sizeof *any, PointerGetDatum(any), false, false);
}

static Node *input_of_cast(Node *node) {
    return node && IsA(node, CoerceViaIO) ? (Node *)((CoerceViaIO *)node)->arg : NULL;
}

/* `(ctid::text::point)[0]` gives a page far beyond the table's size, so pieces by that number would miss all rows. For a
 * stored table, scan_plan.c refuses this.
 */
static void refuse_page_number(Node *node, const Table *table) {
    Node *column = input_of_cast(input_of_cast(node));
    if (column && exprType(node) == POINTOID && is_ctid_of(column, table))
        refuse("choosing rows by the numbers in their ctids",
               "Compare the ctid itself with the bounds of pages, or choose the large objects by their OIDs.");
}

static bool replace_columns(Node *node, Table *table) {
    if (table->has_large_objects) refuse_page_number(node, table);
    Oid test = node && IsA(node, OpExpr) ? ((OpExpr *)node)->opno : InvalidOid;
    if (test == TIDLessOperator || test == TIDLessEqOperator || test == TIDGreaterOperator ||
        test == TIDGreaterEqOperator) {
        List *operands = ((OpExpr *)node)->args;
        replace_column(list_head(operands), lsecond(operands), table);
        replace_column(list_last_cell(operands), linitial(operands), table);
    }
    return expression_tree_walker(node, replace_columns, table);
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
    bool has_large_objects = is_large_object_catalog(oid) && IsUnderPostmaster && ActiveSnapshotSet() &&
                             objects_are_stored_for(GetActiveSnapshot());
    if (table_is_stored(table) || has_stored_partitions || has_large_objects)
        replace_columns((Node *)root->parse->jointree, &(Table){relation->relid, has_large_objects});
    table_close(table, NoLock);
}

void ctid_ranges_init(void) {
    next_relation_info = get_relation_info_hook;
    get_relation_info_hook = on_relation_info;
}
