/* Claims the free keys of an upsert's coming rows, and locks the rows that it will update.
 *
 * Each row still searches for its conflict by itself, above the transaction's writes (entries.c), so a key may come twice.
 * If another transaction holds any of the keys, the batch takes none, and the rows wait in their own order.
 */

#include "upserts.h"

#include "../base/relations.h"
#include "../format/keys.h"
#include "../transaction/statement.h"
#include "look_ahead.h"
#include "methods.h"
#include "origins.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "optimizer/optimizer.h"
#include "utils/snapmgr.h"

static bool is_only_arbiter(const ResultRelInfo *result, Relation index) {
    List *arbiters = result->ri_onConflictArbiterIndexes;
    if (arbiters) return list_length(arbiters) == 1 && linitial_oid(arbiters) == RelationGetRelid(index);
    int count = 0;
    for (int i = 0; i < result->ri_NumIndices; i++)
        count += result->ri_IndexRelationInfo[i]->ii_Unique || result->ri_IndexRelationInfo[i]->ii_ExclusionOps;
    return count == 1;
}

/* Whether the node returns each row that look_ahead shows. */
static bool drops_no_row(PlanState *node) {
    if (node->qual) return false;
    if (!is_index_node(node))
        return IsA(node, ValuesScanState) || IsA(node, FunctionScanState) || IsA(node, SeqScanState);
    ScanState *scan = (ScanState *)node;
    return table_is_stored(scan->ss_currentRelation) &&
           ((Cursor *)(*index_node_of(scan).scan)->opaque)->search.is_exact;
}

/* Whether each row of the plan's source comes to this index, with the values that it has there. */
static bool is_foreseeable(ModifyTableState *insert, Relation table, Relation index) {
    if (((ModifyTable *)insert->ps.plan)->onConflictAction == ONCONFLICT_NONE) return false;
    IndexLayout *layout = layout_of_index(index);
    return insert->resultRelInfo->ri_RelationDesc == table && drops_no_row(outerPlanState(insert)) &&
           !(table->trigdesc && table->trigdesc->trig_insert_before_row) && layout->is_strict && !layout->is_invalid &&
           !layout->info->ii_Expressions && !layout->info->ii_Predicate &&
           is_only_arbiter(insert->resultRelInfo, index);
}

/* Whether a column of the index gets a number from a sequence, a random value, or a null. */
static bool gets_fresh_keys(PlanState *source, const IndexInfo *index) {
    for (int i = 0; i < index->ii_NumIndexKeyAttrs; i++) {
        if (index->ii_IndexAttrNumbers[i] == InvalidAttrNumber) continue;
        Node *value =
            (Node *)list_nth_node(TargetEntry, source->plan->targetlist, index->ii_IndexAttrNumbers[i] - 1)->expr;
        if (contain_volatile_functions(value) ||
            (IsA(value, Const) && ((Const *)value)->constisnull && !index->ii_NullsNotDistinct))
            return true;
    }
    return false;
}

/* A new row that waits at another unique index must not hold the later rows, or their writer would deadlock with it. */
static bool may_wait_elsewhere(ModifyTableState *insert, Relation arbiter) {
    if (((ModifyTable *)insert->ps.plan)->onConflictAction == ONCONFLICT_NOTHING) return false;
    ResultRelInfo *result = insert->resultRelInfo;
    for (int i = 0; i < result->ri_NumIndices; i++) {
        IndexInfo *other = result->ri_IndexRelationInfo[i];
        if (result->ri_IndexRelationDescs[i] == arbiter || !(other->ii_Unique || other->ii_ExclusionOps)) continue;
        if (!gets_fresh_keys(outerPlanState(insert), other)) return true;
    }
    return false;
}

/* NO_BYTES: one of its values is null or unknown. */
static Bytes coming_key(Coming coming, int row, List *expressions, IndexLayout *layout) {
    Bytes key = layout->space;
    for (int i = 0; i < layout->column_count; i++) {
        NullableDatum value;
        if (coming.columns[i]) value = coming.columns[i][row];
        else if (!constant_value(&coming.source->ps, list_nth(expressions, i), &value)) return NO_BYTES;
        if (value.isnull) return NO_BYTES;
        key = key_with_value(key, &layout->columns[i], layout->columns[i].type, value.value);
    }
    return key;
}

/* One key for each of the coming searches. A row with a null makes none, unless nulls conflict. */
static Batch coming_keys(ModifyTableState *insert, IndexLayout *layout) {
    PlanState *source = outerPlanState(insert);
    List *expressions = NIL;
    for (int i = 0; i < layout->column_count; i++) {
        int position = layout->info->ii_IndexAttrNumbers[i] - 1;
        expressions = lappend(expressions, list_nth_node(TargetEntry, source->plan->targetlist, position)->expr);
    }
    Coming coming = look_ahead(&insert->ps, source, expressions, BATCH_KEYS_MAX);
    Batch batch = {0};
    for (int row = 0; row < coming.count; row++) {
        Bytes key = coming_key(coming, row, expressions, layout);
        if (key.length > KEY_BYTES_MAX / 2 || (!key.data && layout->info->ii_NullsNotDistinct)) break;
        if (key.data) batch_add_prefix(&batch, key, true);
    }
    return batch;
}

/* The claims tell which keys are taken. An earlier read could miss a row, whose wait would then be out of order. */
static bool lock_batch(ModifyTableState *insert, Batch batch) {
    Rows keys = batch_keys(batch);
    if (!rows_lock_if_free(keys, LockTupleExclusive, FLAG_IF_ABSENT)) return false;
    Batch taken = {.row_space = batch.row_space};
    Rows rows = {palloc_array(Row, keys.count), 0};
    for (int i = 0; i < keys.count; i++) {
        if (keys.rows[i].value.length == 0) continue;
        batch_add_prefix(&taken, keys.rows[i].key, true);
        rows.rows[rows.count++] = batch.row_space.data ? row_of_entry(batch.row_space, keys.rows[i]) : keys.rows[i];
    }
    bool updates = ((ModifyTable *)insert->ps.plan)->onConflictAction == ONCONFLICT_UPDATE;
    if (updates &&
        !rows_lock_if_free(rows, ExecUpdateLockMode(insert->ps.state, insert->resultRelInfo), FLAG_IF_PRESENT)) {
        transaction_give_back(keys.rows, keys.count);
        return false;
    }
    /* A lock brings its row, but not that of the transaction's moment. */
    taken.skips_rows = updates && !IsolationUsesXactSnapshot();
    if (taken.row_space.data || !taken.skips_rows) batch_fetch(taken, view_of(SnapshotSelf).moment, NULL);
    return true;
}

void upserts_lock_ahead(Relation table, Relation index) {
    Statement *statement = current_statement;
    ModifyTableState *insert = (ModifyTableState *)statement->plan;
    statement->is_locked_ahead = false;
    if (!insert || !IsA(insert, ModifyTableState) || !is_foreseeable(insert, table, index)) return;
    if (statement->batch_rows_left == 0) {
        scratch_begin();
        IndexLayout *layout = layout_of_index(index);
        Batch batch = may_wait_elsewhere(insert, index) ? (Batch){0} : coming_keys(insert, layout);
        if (layout->has_entries) batch.row_space = relation_space(table);
        statement->batch_rows_left = batch.count > 0 ? batch.count : FIRST_PAGE_ROWS;
        statement->is_batch_locked = batch.count >= LOCK_AHEAD_ROWS_MIN && lock_batch(insert, batch);
        scratch_end();
    }
    statement->batch_rows_left--;
    statement->is_locked_ahead = statement->is_batch_locked;
}
