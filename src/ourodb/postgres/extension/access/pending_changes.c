/* Lets a WITH or a subquery run ahead of a statement that updates or deletes rows of the same table.
 *
 * A node that locks or changes rows skips those that its own statement has changed already. If it runs ahead, it may
 * come to a row whose change still waits in the lock buffer. So the table method asks here, and reports such a row as
 * changed. The node then does what it does in PostgreSQL.
 */

#include "pending_changes.h"

#include "../transaction/buffer.h"
#include "../transaction/ctids.h"
#include "../transaction/statement.h"
#include "../write/row_movement.h"
#include "lock_modes.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "utils/memutils.h"

/* Whether this is a row's newest version, and no other transaction can change that. */
static bool stays_newest(Row row) {
    BufferItem *item = buffer_find(row.key);
    if (item && item->write) return row_is_version(row, item->write->value);
    return item_is_held(item, LockTupleShare) && row_is_version(row, item->grant->stored);
}

/* One change, while it is being tried. */
typedef struct {
    ModifyTableState *node;
    ResultRelInfo *target;
    TupleTableSlot *input;
    ItemPointerData ctid; /* Of the version that the input has read, and then of the one that is locked. */
    bool is_outdated;     /* These two differ. */
} Trial;

/* Locks the row's newest version as the executor does. A MERGE first tries its action's mode on the version that it has
 * read, and takes a newer one as for an update.
 */
static bool lock_newest(Trial *trial, const RowLock *lock, TupleTableSlot *newest) {
    EState *state = trial->node->ps.state;
    Relation table = trial->target->ri_RelationDesc;
    LockTupleMode mode = lock->is_uncertain ? LockTupleNoKeyExclusive : lock->mode;
    TM_FailureData failure;
    TM_Result result = table_tuple_lock(table, &trial->ctid, state->es_snapshot, newest, state->es_output_cid, mode,
                                        LockWaitBlock, 0, &failure);
    if (result != TM_Updated || IsolationUsesXactSnapshot()) return result == TM_Ok;
    if (trial->node->operation == CMD_MERGE) {
        current_statement->spared_version = mode == LockTupleExclusive ? row_head(lock->row.value).version : 0;
        mode = ExecUpdateLockMode(state, trial->target);
    }
    trial->is_outdated = true;
    return table_tuple_lock(table, &trial->ctid, state->es_snapshot, newest, state->es_output_cid, mode, LockWaitBlock,
                            TUPLE_LOCK_FLAG_FIND_LAST_VERSION, &failure) == TM_Ok;
}

/* Does what the executor does with a row that another transaction may have changed: locks its newest version, and tests
 * the plan's conditions on that. The test may lead back here, so it can't use the node's own EPQState. A row that can't
 * be locked is left to the executor.
 */
static RowEffect recheck(Trial *trial, const RowLock *lock, ProjectionInfo ***projections) {
    const EPQState *own = &trial->node->mt_epqstate;
    EPQState test;
    EvalPlanQualInit(&test, trial->node->ps.state, own->plan, own->arowMarks, own->epqParam, own->resultRelations);
    EvalPlanQualSetSlot(&test, trial->input);
    Relation table = trial->target->ri_RelationDesc;
    TupleTableSlot *newest = EvalPlanQualSlot(&test, table, trial->target->ri_RangeTableIndex);
    RowEffect effect = lock_newest(trial, lock, newest) ? EFFECT_CHANGES : EFFECT_UNKNOWN;
    if (effect == EFFECT_CHANGES && trial->is_outdated) {
        TupleTableSlot *result = EvalPlanQual(&test, table, trial->target->ri_RangeTableIndex, newest);
        effect =
            lock_modes_effect_on_newer(trial->node, trial->input, ctid_row(table, &trial->ctid), result, projections);
    }
    EvalPlanQualEnd(&test);
    return effect;
}

static MinimalTuple without_target(const Trial *trial, MemoryContext memory) {
    TupleTableSlot *input = trial->input;
    slot_getallattrs(input);
    input->tts_isnull[trial->target->ri_RowIdAttNo - 1] = true;
    MemoryContext caller = MemoryContextSwitchTo(memory);
    MinimalTuple row = heap_form_minimal_tuple(input->tts_tupleDescriptor, input->tts_values, input->tts_isnull, 0);
    MemoryContextSwitchTo(caller);
    return row;
}

static bool ends_version(RowEffect effect) {
    return effect == EFFECT_CHANGES || effect == EFFECT_DELETES || effect == EFFECT_MOVES;
}

/* A change sees only the changes before it. */
static RowEffect try_change(PendingChanges *changes, int position, Trial *trial) {
    RowLock *lock = &changes->locks[position];
    if (!lock_modes_has_action(trial->node, trial->input)) return EFFECT_NONE;
    if (stays_newest(lock->row)) return EFFECT_CHANGES;
    int count = changes->count;
    changes->count = position;
    RowEffect effect = recheck(trial, lock, changes->projections);
    changes->count = count;
    /* The row is gone or locked by now, so the batch has nothing left to do for it. */
    if (!ends_version(effect)) *lock = (RowLock){.mode = lock->mode};
    /* The input may now change the row. The executor must not come to it afterwards, since that can be an error. */
    if (effect == EFFECT_NONE) lock->verdict = ROW_IS_SKIPPED;
    if (effect == EFFECT_UNMATCHES)
        changes->rows[position] = without_target(trial, GetMemoryChunkContext(changes->locks));
    return effect;
}

/* If another transaction has updated the row first, a heap follows the row to its end, except for KEY SHARE. */
static TM_Result meet_change(PendingChanges *changes, int position, Row row, LockTupleMode mode) {
    Trial trial = {.node = changes->node};
    trial.input = MakeSingleTupleTableSlot(ExecGetResultType(outerPlanState(trial.node)), &TTSOpsMinimalTuple);
    trial.target = lock_modes_target(trial.node, ExecStoreMinimalTuple(changes->rows[position], trial.input, false));
    trial.ctid = *DatumGetItemPointer(ExecGetJunkAttribute(trial.input, trial.target->ri_RowIdAttNo, &(bool){false}));
    RowEffect effect = try_change(changes, position, &trial);
    ExecDropSingleTupleTableSlot(trial.input);
    if (!ends_version(effect)) return TM_Ok;
    if (trial.is_outdated && mode == LockTupleKeyShare &&
        row_head(ctid_row(trial.target->ri_RelationDesc, &trial.ctid).value).keyed == row_head(row.value).keyed)
        return TM_Ok;
    if (effect == EFFECT_MOVES) move_refuse_to_follow();
    return effect == EFFECT_DELETES ? TM_Deleted : TM_SelfModified;
}

/* An upsert asks for a row's newest version, which needn't be the one that a change has read. */
TM_Result pending_changes_meet(PendingChanges *changes, Relation table, Row row, LockTupleMode mode) {
    if (changes->count == 0 || !ExecLookupResultRelByOid(changes->node, RelationGetRelid(table), true, false))
        return TM_Ok;
    for (int i = 0; i < changes->count; i++) {
        Row changed = changes->locks[i].row;
        if (!row_lives_in(row, changed.value) || !bytes_equal(row.key, changed.key)) continue;
        TM_Result result = meet_change(changes, i, row, mode);
        if (result != TM_Ok) return result;
    }
    return TM_Ok;
}
