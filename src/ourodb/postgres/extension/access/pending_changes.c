/* Lets a WITH or a subquery run ahead of a statement that updates or deletes rows of the same table.
 *
 * A node that locks or changes rows skips those that its own statement has changed already. If it runs ahead, it may
 * come to a row whose change still waits in the lock buffer. So the table method asks here, and reports such a row as
 * changed. The node then does what it does in PostgreSQL.
 */

#include "pending_changes.h"

#include "../transaction/buffer.h"
#include "lock_modes.h"

#include "access/tableam.h"
#include "access/xact.h"
#include "executor/executor.h"

/* Whether this is a row's newest version, and no other transaction can change that. */
static bool stays_newest(Row row) {
    BufferItem *item = buffer_find(row.key);
    if (item && item->write) return row_is_version(row, item->write->value);
    return item_is_held(item, LockTupleShare) && row_is_version(row, item->grant->stored);
}

/* Does what ExecUpdate and ExecDelete do with a row that another transaction may have changed: locks its newest version,
 * and tests the plan's conditions on that. The test may lead back here, so it can't use the node's own EPQState.
 */
static bool passes_recheck(ModifyTableState *node, MinimalTuple row, LockTupleMode mode) {
    EState *state = node->ps.state;
    TupleTableSlot *input = MakeSingleTupleTableSlot(ExecGetResultType(outerPlanState(node)), &TTSOpsMinimalTuple);
    ResultRelInfo *target = lock_modes_target(node, ExecStoreMinimalTuple(row, input, false));
    ItemPointerData ctid = *DatumGetItemPointer(ExecGetJunkAttribute(input, target->ri_RowIdAttNo, &(bool){false}));
    const EPQState *own = &node->mt_epqstate;
    EPQState recheck;
    EvalPlanQualInit(&recheck, state, own->plan, own->arowMarks, own->epqParam, own->resultRelations);
    EvalPlanQualSetSlot(&recheck, input);
    Relation table = target->ri_RelationDesc;
    TupleTableSlot *newest = EvalPlanQualSlot(&recheck, table, target->ri_RangeTableIndex);
    int flags = IsolationUsesXactSnapshot() ? 0 : TUPLE_LOCK_FLAG_FIND_LAST_VERSION;
    TM_FailureData failure;
    bool passes = table_tuple_lock(table, &ctid, state->es_snapshot, newest, state->es_output_cid, mode, LockWaitBlock,
                                   flags, &failure) == TM_Ok;
    if (passes && failure.traversed) {
        TupleTableSlot *result = EvalPlanQual(&recheck, table, target->ri_RangeTableIndex, newest);
        passes = !TupIsNull(result);
    }
    EvalPlanQualEnd(&recheck);
    ExecDropSingleTupleTableSlot(input);
    return passes;
}

/* A change sees only the changes before it. */
static bool takes_place(PendingChanges *changes, int position) {
    RowLock *lock = &changes->locks[position];
    int count = changes->count;
    changes->count = position;
    bool passes = passes_recheck(changes->node, changes->rows[position],
                                 lock->is_uncertain ? LockTupleNoKeyExclusive : lock->mode);
    changes->count = count;
    /* The row is gone or locked by now, so the batch has nothing left to do for it. */
    if (!passes) *lock = (RowLock){.mode = lock->mode};
    return passes;
}

bool pending_changes_end(PendingChanges *changes, Relation table, Row row) {
    if (changes->count == 0 || !ExecLookupResultRelByOid(changes->node, RelationGetRelid(table), true, false))
        return false;
    for (int i = 0; i < changes->count; i++) {
        Row changed = changes->locks[i].row;
        if (!row_is_version(row, changed.value) || !bytes_equal(row.key, changed.key)) continue;
        if (stays_newest(row) || takes_place(changes, i)) return true;
    }
    return false;
}
