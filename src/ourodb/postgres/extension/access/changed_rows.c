/* Lets the subqueries of RETURNING, WITH CHECK, MERGE and ON CONFLICT fetch for many rows at once.
 *
 * They look up columns of a row that doesn't exist until its turn comes. But the input has each assigned value, and the
 * ctid of the old row, which has the others.
 */

#include "changed_rows.h"

#include "../base/relations.h"
#include "../transaction/buffer.h"
#include "../transaction/ctids.h"
#include "callers.h"

#include "access/table.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"

typedef struct {
    ModifyTableState *node;
    bool sees_new_row;
} Rewrite;

/* A partition may have its columns in another order. */
static AttrNumber same_column(Relation from, AttrNumber number, Relation to) {
    if (RelationGetRelid(from) == RelationGetRelid(to)) return number;
    return get_attnum(RelationGetRelid(to), NameStr(TupleDescAttr(RelationGetDescr(from), number - 1)->attname));
}

static Node *column_like(const Var *column, int source, AttrNumber number) {
    return (Node *)makeVar(source, number, column->vartype, column->vartypmod, column->varcollid, 0);
}

static int position_among(List *columns, AttrNumber number) {
    foreach_int(column, columns) {
        if (column == number) return foreach_current_index(column);
    }
    return -1;
}

static MergeAction *first_action(ResultRelInfo *target, MergeMatchKind kind, CmdType command) {
    foreach_node(MergeActionState, action, target->ri_MergeActions[kind]) {
        if (action->mas_action->commandType == command) return action->mas_action;
    }
    return NULL;
}

static Node *rewrite_part(Node *part, Rewrite *rewrite);

static Node *assigned_by(ModifyTableState *node, const MergeAction *action, int position) {
    Expr *value = list_nth_node(TargetEntry, action->targetList, position)->expr;
    return rewrite_part((Node *)value, &(Rewrite){.node = node});
}

/* Takes the first UPDATE for each row with a match, and the first INSERT for each other one. */
static Node *merged_value(ModifyTableState *node, ResultRelInfo *target, const Var *column, Var *old) {
    MergeAction *update = first_action(target, MERGE_WHEN_MATCHED, CMD_UPDATE);
    MergeAction *insert = first_action(target, MERGE_WHEN_NOT_MATCHED_BY_TARGET, CMD_INSERT);
    int position = update ? position_among(update->updateColnos, column->varattno) : -1;
    Node *matched = position < 0 ? (Node *)old : assigned_by(node, update, position);
    if (!insert) return matched;
    NullTest *is_new = makeNode(NullTest);
    is_new->arg = (Expr *)makeVar(OUTER_VAR, target->ri_RowIdAttNo, TIDOID, -1, InvalidOid, 0);
    is_new->nulltesttype = IS_NULL;
    CaseWhen *branch = makeNode(CaseWhen);
    branch->expr = (Expr *)is_new;
    branch->result = (Expr *)assigned_by(node, insert, old->varattno - 1);
    CaseExpr *choice = makeNode(CaseExpr);
    choice->casetype = column->vartype;
    choice->casecollid = column->varcollid;
    choice->args = list_make1(branch);
    choice->defresult = (Expr *)matched;
    return (Node *)choice;
}

/* A column that DO UPDATE assigns is taken to get the input's value. */
static bool is_of_conflict(const Rewrite *rewrite, const Var *column) {
    ModifyTable *plan = (ModifyTable *)rewrite->node->ps.plan;
    const RowBuffer *buffer = row_buffer_of(outerPlanState(rewrite->node));
    if (plan->onConflictAction != ONCONFLICT_UPDATE || !buffer || buffer->position == 0 || !buffer->outcomes)
        return false;
    return !rewrite->sees_new_row || column->varreturningtype == VAR_RETURNING_OLD ||
           !list_member_int(plan->onConflictCols, column->varattno);
}

static Node *rewrite_column(const Rewrite *rewrite, int table, Var *column) {
    ModifyTableState *node = rewrite->node;
    ResultRelInfo *target = &node->resultRelInfo[table];
    if (node->operation == CMD_INSERT)
        return column_like(column, is_of_conflict(rewrite, column) ? OLD_ROW_VAR : OUTER_VAR, column->varattno);
    AttrNumber number =
        same_column(target->ri_RelationDesc, column->varattno, node->rootResultRelInfo->ri_RelationDesc);
    if (number <= InvalidAttrNumber || !table_is_stored(target->ri_RelationDesc)) return (Node *)column;
    Node *old = column_like(column, OLD_ROW_VAR, number);
    if (!rewrite->sees_new_row || column->varreturningtype == VAR_RETURNING_OLD || node->operation == CMD_DELETE)
        return old;
    if (node->operation == CMD_MERGE) return merged_value(node, target, column, (Var *)old);
    int position = position_among(list_nth(node->mt_updateColnosLists, table), column->varattno);
    return position < 0 ? old : column_like(column, OUTER_VAR, position + 1);
}

static Node *rewrite_part(Node *part, Rewrite *rewrite) {
    if (!part || !IsA(part, Var)) return expression_tree_mutator(part, rewrite_part, rewrite);
    Var *column = (Var *)part;
    for (int i = 0; i < rewrite->node->mt_nrels && column->varattno > InvalidAttrNumber; i++) {
        if ((int)rewrite->node->resultRelInfo[i].ri_RangeTableIndex == column->varno)
            return rewrite_column(rewrite, i, column);
    }
    return part;
}

Expr *changed_row_argument(ModifyTableState *node, const SubPlan *subquery, Expr *argument) {
    ModifyTable *plan = (ModifyTable *)node->ps.plan;
    bool sees_new_row =
        !subquery || has_subquery((Node *)list_make2(plan->returningLists, plan->withCheckOptionLists), subquery);
    return (Expr *)rewrite_part((Node *)argument, &(Rewrite){node, sees_new_row});
}

/* Returns the row that an upsert's batch holds for an outcome, as it was before the statement. It may have no value. */
static Row row_of_conflict(ModifyTableState *node, UpsertOutcome outcome) {
    const BufferItem *item = outcome.key.data ? buffer_find(outcome.key) : NULL;
    const Write *own = item_write_seen(item, node->ps.state->es_output_cid);
    return (Row){outcome.key, own ? own->value : item && item->grant ? item->grant->stored : NO_BYTES};
}

static NullableDatum copy_of_column(MemoryContext memory, TupleTableSlot *row, AttrNumber number) {
    NullableDatum value;
    value.value = slot_getattr(row, number, &value.isnull);
    CompactAttribute *type = TupleDescCompactAttr(row->tts_tupleDescriptor, number - 1);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    if (!value.isnull) value.value = datumCopy(value.value, type->attbyval, type->attlen);
    MemoryContextSwitchTo(caller);
    return value;
}

static NullableDatum stored_value(ModifyTableState *node, Relation table, Bytes row, AttrNumber number,
                                  MemoryContext memory) {
    if (row.length == 0) return (NullableDatum){.isnull = true};
    number = same_column(node->rootResultRelInfo->ri_RelationDesc, number, table);
    return copy_of_column(memory, row_slot(table, row), number);
}

static NullableDatum value_of_conflict(ModifyTableState *node, TupleTableSlot *input, int distance, AttrNumber number,
                                       MemoryContext memory) {
    const RowBuffer *buffer = row_buffer_of(outerPlanState(node));
    UpsertOutcome outcome = buffer->outcomes ? buffer->outcomes[buffer->position - 1 + distance] : (UpsertOutcome){0};
    Row row = row_of_conflict(node, outcome);
    if (row.value.length == 0) return copy_of_column(memory, input, number);
    /* The batch has locked the partition. */
    Relation table = table_open(outcome.table, NoLock);
    NullableDatum value = stored_value(node, table, row.value, number, memory);
    table_close(table, NoLock);
    return value;
}

static NullableDatum value_of_target(ModifyTableState *node, TupleTableSlot *input, AttrNumber number,
                                     MemoryContext memory) {
    const NullableDatum null = {.isnull = true};
    ResultRelInfo *target = node->resultRelInfo;
    bool is_null = false;
    if (AttributeNumberIsValid(node->mt_resultOidAttno)) {
        Datum table = ExecGetJunkAttribute(input, node->mt_resultOidAttno, &is_null);
        target = is_null ? NULL : ExecLookupResultRelByOid(node, DatumGetObjectId(table), true, false);
    }
    if (!target || !table_is_stored(target->ri_RelationDesc)) return null;
    Relation table = target->ri_RelationDesc;
    Datum ctid = ExecGetJunkAttribute(input, target->ri_RowIdAttNo, &is_null);
    return is_null ? null : stored_value(node, table, ctid_row(table, DatumGetItemPointer(ctid)).value, number, memory);
}

NullableDatum changed_row_old_value(ModifyTableState *node, TupleTableSlot *input, int distance, AttrNumber number) {
    MemoryContext caller = CurrentMemoryContext;
    scratch_begin();
    NullableDatum value = node->operation == CMD_INSERT ? value_of_conflict(node, input, distance, number, caller)
                                                        : value_of_target(node, input, number, caller);
    scratch_end();
    return value;
}
