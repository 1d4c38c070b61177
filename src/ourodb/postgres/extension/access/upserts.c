/* Claims the free keys of an upsert's coming rows, and locks the rows that it will update.
 *
 * Each row still searches for its conflict by itself, above the transaction's writes (entries.c), so a key may come twice.
 * If another transaction holds any of the keys, the batch takes none, and the rows wait in their own order.
 */

#include "upserts.h"

#include "../format/keys.h"
#include "../transaction/statement.h"
#include "look_ahead.h"
#include "origins.h"

#include "executor/executor.h"
#include "utils/snapmgr.h"

static bool is_only_arbiter(const ResultRelInfo *result, Relation index) {
    List *arbiters = result->ri_onConflictArbiterIndexes;
    if (arbiters) return list_length(arbiters) == 1 && linitial_oid(arbiters) == RelationGetRelid(index);
    int count = 0;
    for (int i = 0; i < result->ri_NumIndices; i++)
        count += result->ri_IndexRelationInfo[i]->ii_Unique || result->ri_IndexRelationInfo[i]->ii_ExclusionOps;
    return count == 1;
}

/* Whether each row of the plan's source comes to this index, with the values that it has there. */
static bool is_foreseeable(ModifyTableState *insert, Relation table, Relation index) {
    if (((ModifyTable *)insert->ps.plan)->onConflictAction == ONCONFLICT_NONE) return false;
    IndexLayout *layout = layout_of_index(index);
    return insert->resultRelInfo->ri_RelationDesc == table && !outerPlanState(insert)->qual &&
           !(table->trigdesc && table->trigdesc->trig_insert_before_row) && layout->is_strict && !layout->is_invalid &&
           !layout->info->ii_Expressions && !layout->info->ii_Predicate &&
           is_only_arbiter(insert->resultRelInfo, index);
}

/* Ends before a row with a null, which may search for no conflict. */
static Batch coming_keys(ModifyTableState *insert, IndexLayout *layout) {
    PlanState *source = outerPlanState(insert);
    List *expressions = NIL;
    for (int i = 0; i < layout->column_count; i++) {
        int position = layout->info->ii_IndexAttrNumbers[i] - 1;
        expressions = lappend(expressions, list_nth_node(TargetEntry, source->plan->targetlist, position)->expr);
        ScanState *origin = origin_of(&insert->ps, source, llast(expressions)).node;
        if (origin && (&origin->ps != source || IsA(source, AggState))) return (Batch){0};
    }
    Coming coming = look_ahead(&insert->ps, source, expressions, BATCH_KEYS_MAX);
    Batch batch = {0};
    for (int row = 0; row < coming.count; row++) {
        Bytes key = layout->space;
        for (int i = 0; i < layout->column_count; i++) {
            NullableDatum value = coming.columns[i] ? coming.columns[i][row] : (NullableDatum){0};
            if ((!coming.columns[i] && !constant_value(source, list_nth(expressions, i), &value)) || value.isnull)
                return batch;
            key = key_with_value(key, &layout->columns[i], layout->columns[i].type, value.value);
        }
        if (key.length > KEY_BYTES_MAX / 2) break;
        batch_add_prefix(&batch, key, true);
    }
    return batch;
}

/* The rows are read first, so that little time passes between the two locks. */
static bool lock_batch(ModifyTableState *insert, Batch batch) {
    Rows keys = batch_keys(batch);
    Rows present = batch_fetch(batch, view_of(SnapshotSelf).moment, NULL);
    if (!rows_lock_if_free(keys, LockTupleExclusive, FLAG_IF_ABSENT)) return false;
    if (((ModifyTable *)insert->ps.plan)->onConflictAction == ONCONFLICT_NOTHING) return true;
    if (rows_lock_if_free(present, ExecUpdateLockMode(insert->ps.state, insert->resultRelInfo), FLAG_IF_PRESENT))
        return true;
    transaction_give_back(keys.rows, keys.count);
    return false;
}

void upserts_lock_ahead(Relation table, Relation index) {
    Statement *statement = current_statement;
    ModifyTableState *insert = (ModifyTableState *)statement->plan;
    statement->is_locked_ahead = false;
    if (!insert || !IsA(insert, ModifyTableState) || !is_foreseeable(insert, table, index)) return;
    if (statement->batch_rows_left == 0) {
        scratch_begin();
        IndexLayout *layout = layout_of_index(index);
        Batch batch = coming_keys(insert, layout);
        if (layout->has_entries) batch.row_space = relation_space(table);
        statement->batch_rows_left = Max(batch.count, LOCK_AHEAD_ROWS_MIN);
        statement->is_batch_locked = batch.count >= LOCK_AHEAD_ROWS_MIN && lock_batch(insert, batch);
        scratch_end();
    }
    statement->batch_rows_left--;
    statement->is_locked_ahead = statement->is_batch_locked;
}
