/* Predicts the locks of a ModifyTable or a LockRows node, by taking the executor's decisions early.
 *
 * The mode has to be the executor's. A stronger lock would hold up the checks of foreign keys, and a wait with a weaker
 * one could deadlock. Where only the executor can tell, the prediction is "uncertain".
 */

#include "lock_modes.h"

#include "../base/relations.h"
#include "../transaction/buffer.h"
#include "../transaction/ctids.h"
#include "../write/entries.h"
#include "run_ahead.h"

#include "executor/executor.h"
#include "executor/nodeModifyTable.h"

/* The marks of a partitioned table's partitions share their parent's place. A row uses only one of them. */
static List *places_of_marks(LockRowsState *node) {
    List *places = NIL;
    foreach_ptr(ExecAuxRowMark, mark, node->lr_arowMarks) places = list_append_unique_int(places, mark->rowmark->prti);
    return places;
}

int lock_modes_width(PlanState *locker) {
    return IsA(locker, LockRowsState) ? list_length(places_of_marks((LockRowsState *)locker)) : 1;
}

bool lock_modes_skips_held(PlanState *locker) {
    if (!IsA(locker, LockRowsState)) return false;
    foreach_ptr(ExecAuxRowMark, mark, ((LockRowsState *)locker)->lr_arowMarks) {
        if (mark->rowmark->waitPolicy != LockWaitSkip) return false;
    }
    return true;
}

static LockTupleMode mode_of_mark(const ExecRowMark *mark) {
    switch (mark->markType) {
    case ROW_MARK_EXCLUSIVE: return LockTupleExclusive;
    case ROW_MARK_NOKEYEXCLUSIVE: return LockTupleNoKeyExclusive;
    case ROW_MARK_SHARE: return LockTupleShare;
    default: return LockTupleKeyShare;
    }
}

/* Returns the lock of the row whose ctid is in this column of the input. A null ctid names no row. */
static RowLock lock_of(Relation table, TupleTableSlot *input, AttrNumber ctid_column, LockTupleMode mode) {
    /* Nobody else can hold a temporary table's row. Any other row that isn't ours may make the executor wait. */
    if (!table_is_stored(table)) return (RowLock){.is_uncertain = !RelationUsesLocalBuffers(table)};
    bool is_null;
    Datum ctid = ExecGetJunkAttribute(input, ctid_column, &is_null);
    return is_null ? (RowLock){0} : (RowLock){.row = ctid_row(table, DatumGetItemPointer(ctid)), .mode = mode};
}

static bool mark_has_row(const ExecAuxRowMark *mark, TupleTableSlot *input) {
    if (mark->rowmark->rti == mark->rowmark->prti) return true;
    bool is_null;
    Datum table = ExecGetJunkAttribute(input, mark->toidAttNo, &is_null);
    return !is_null && DatumGetObjectId(table) == mark->rowmark->relid;
}

static RowLock lock_of_mark(const ExecAuxRowMark *mark, TupleTableSlot *input) {
    return lock_of(mark->rowmark->relation, input, mark->ctidAttNo, mode_of_mark(mark->rowmark));
}

/* Returns the table or partition whose row the input names. NULL: a MERGE has found no row for its source. */
static ResultRelInfo *target_of(ModifyTableState *node, TupleTableSlot *input) {
    if (!AttributeNumberIsValid(node->mt_resultOidAttno)) return node->resultRelInfo;
    bool is_null;
    Datum table = ExecGetJunkAttribute(input, node->mt_resultOidAttno, &is_null);
    return is_null ? NULL : ExecLookupResultRelByOid(node, DatumGetObjectId(table), true, false);
}

static bool may_move_rows(ModifyTableState *node, ResultRelInfo *target) {
    return ((ModifyTable *)node->ps.plan)->partColsUpdated && target->ri_RelationDesc->rd_rel->relispartition;
}

/* The strongest lock that the node may take on a row of this table. */
static LockTupleMode strongest_mode(ModifyTableState *node, ResultRelInfo *target) {
    bool may_delete = node->operation == CMD_DELETE || node->mt_merge_subcommands & MERGE_DELETE;
    return may_delete || may_move_rows(node, target) ? LockTupleExclusive : ExecUpdateLockMode(node->ps.state, target);
}

static RowLock strongest_lock(ModifyTableState *node, ResultRelInfo *target, TupleTableSlot *input) {
    if (!target) return (RowLock){0};
    return lock_of(target->ri_RelationDesc, input, target->ri_RowIdAttNo, strongest_mode(node, target));
}

static bool may_need_lock(PlanState *locker, TupleTableSlot *input) {
    if (IsA(locker, ModifyTableState)) {
        ModifyTableState *node = (ModifyTableState *)locker;
        RowLock lock = strongest_lock(node, target_of(node, input), input);
        return row_lock_is_missing(&lock);
    }
    foreach_ptr(ExecAuxRowMark, mark, ((LockRowsState *)locker)->lr_arowMarks) {
        RowLock lock = mark_has_row(mark, input) ? lock_of_mark(mark, input) : (RowLock){0};
        if (row_lock_is_missing(&lock)) return true;
    }
    return false;
}

bool lock_modes_may_need_lock(PlanState *locker, TupleTableSlot *input) {
    scratch_begin();
    bool may_need = may_need_lock(locker, input);
    scratch_end();
    return may_need;
}

/* An update takes the strongest lock if it changes a column that a foreign key could refer to, or leaves its partition.
 * The new values of generated columns are computed later, so such a key may or may not change.
 */
static void choose_mode_of_update(ModifyTableState *node, ResultRelInfo *target, TupleTableSlot *old,
                                  TupleTableSlot *new, RowLock *lock) {
    EState *state = node->ps.state;
    Bitmapset *keys = RelationGetIndexAttrBitmap(target->ri_RelationDesc, INDEX_ATTR_BITMAP_KEY);
    bool is_exclusive = columns_differ(bms_intersect(keys, ExecGetUpdatedCols(target, state)), old, new) ||
                        (may_move_rows(node, target) && !ExecPartitionCheck(target, new, state, false));
    lock->mode = is_exclusive ? LockTupleExclusive : LockTupleNoKeyExclusive;
    lock->is_uncertain = !is_exclusive && bms_overlap(keys, ExecGetExtraUpdatedCols(target, state));
}

/* Returns what makes an UPDATE's new row from the old one and the input. */
static ProjectionInfo *projection_of(ModifyTableState *node, ResultRelInfo *target, ProjectionInfo ***projections) {
    EState *state = node->ps.state;
    int number = target - node->resultRelInfo;
    MemoryContext caller = MemoryContextSwitchTo(state->es_query_cxt);
    if (!*projections) *projections = palloc0_array(ProjectionInfo *, node->mt_nrels);
    ProjectionInfo **projection = &(*projections)[number];
    if (!*projection) {
        TupleDesc columns = RelationGetDescr(target->ri_RelationDesc);
        *projection = ExecBuildUpdateProjection(
            outerPlanState(node)->plan->targetlist, false, list_nth(node->mt_updateColnosLists, number), columns,
            CreateExprContext(state), ExecInitExtraTupleSlot(state, columns, &TTSOpsVirtual), &node->ps);
    }
    MemoryContextSwitchTo(caller);
    return *projection;
}

static void predict_update(ModifyTableState *node, ResultRelInfo *target, TupleTableSlot *input,
                           ProjectionInfo ***projections, RowLock *lock) {
    TupleTableSlot *old = row_slot(target->ri_RelationDesc, lock->row.value);
    ProjectionInfo *projection = projection_of(node, target, projections);
    projection->pi_exprContext->ecxt_outertuple = input;
    projection->pi_exprContext->ecxt_scantuple = old;
    choose_mode_of_update(node, target, old, ExecProject(projection), lock);
}

/* Whether computing an action's new row early goes unnoticed, and gives the keys that the executor will get. */
static bool may_foresee_keys(ModifyTableState *node, ResultRelInfo *target, const MergeAction *action) {
    Bitmapset *keys = RelationGetIndexAttrBitmap(target->ri_RelationDesc, INDEX_ATTR_BITMAP_KEY);
    foreach_int(column, action->updateColnos) {
        Node *value = list_nth(action->targetList, foreach_current_index(column));
        bool is_key = may_move_rows(node, target) || bms_is_member(column - FirstLowInvalidHeapAttributeNumber, keys);
        if (!(is_key ? expression_is_repeatable : expression_may_run_again)(node->ps.state, value)) return false;
    }
    return true;
}

static void predict_action(ModifyTableState *node, ResultRelInfo *target, MergeActionState *action, RowLock *lock) {
    MergeAction *planned = action->mas_action;
    if (planned->commandType == CMD_DELETE) {
        lock->is_for_this_version = true;
    } else if (!may_move_rows(node, target) && ExecUpdateLockMode(node->ps.state, target) != LockTupleExclusive) {
        lock->mode = LockTupleNoKeyExclusive;
    } else if (!may_foresee_keys(node, target, planned)) {
        lock->is_uncertain = true;
    } else {
        TupleTableSlot *old = node->ps.ps_ExprContext->ecxt_scantuple;
        choose_mode_of_update(node, target, old, ExecProject(action->mas_proj), lock);
    }
}

/* What a MERGE does with a version of a row. */
typedef struct {
    MergeActionState *action; /* NULL: nothing, or only the executor can tell. */
    bool is_uncertain;
} Choice;

/* Chooses the action as ExecMergeMatched does, and leaves the rows in the node's context. */
static Choice choose_action(ModifyTableState *node, ResultRelInfo *target, TupleTableSlot *input, Row row) {
    ExprContext *context = node->ps.ps_ExprContext;
    context->ecxt_scantuple = row_slot(target->ri_RelationDesc, row.value);
    context->ecxt_innertuple = input;
    context->ecxt_outertuple = NULL;
    ExprState *join = target->ri_MergeJoinCondition;
    if (join && !expression_is_repeatable(node->ps.state, (Node *)join->expr)) return (Choice){.is_uncertain = true};
    MergeMatchKind kind = ExecQual(join, context) ? MERGE_WHEN_MATCHED : MERGE_WHEN_NOT_MATCHED_BY_SOURCE;
    foreach_node(MergeActionState, action, target->ri_MergeActions[kind]) {
        if (!expression_is_repeatable(node->ps.state, action->mas_action->qual)) return (Choice){.is_uncertain = true};
        if (!ExecQual(action->mas_whenqual, context)) continue;
        return (Choice){.action = action->mas_action->commandType == CMD_NOTHING ? NULL : action};
    }
    return (Choice){.action = NULL};
}

static void predict_merge(ModifyTableState *node, ResultRelInfo *target, TupleTableSlot *input, RowLock *lock) {
    Choice choice = choose_action(node, target, input, lock->row);
    if (choice.action) predict_action(node, target, choice.action, lock);
    else if (choice.is_uncertain) lock->is_uncertain = true;
    else *lock = (RowLock){0};
}

static RowLock predict_change(ModifyTableState *node, TupleTableSlot *input, ProjectionInfo ***projections) {
    ResultRelInfo *target = target_of(node, input);
    RowLock lock = strongest_lock(node, target, input);
    if (!target || !row_lock_is_missing(&lock)) return lock;
    if (node->operation == CMD_MERGE) predict_merge(node, target, input, &lock);
    if (node->operation == CMD_UPDATE && lock.mode == LockTupleExclusive)
        predict_update(node, target, input, projections, &lock);
    return lock;
}

/* A batch needs only a row's key, and the head that names its version. */
static RowLock copy_lock(MemoryContext memory, RowLock lock) {
    if (!lock.row.value.data) return lock;
    lock.row =
        (Row){bytes_copy(memory, lock.row.key), bytes_copy(memory, (Bytes){lock.row.value.data, sizeof(RowHead)})};
    return lock;
}

void lock_modes_predict(PlanState *locker, TupleTableSlot *input, ProjectionInfo ***projections, RowLock *locks) {
    MemoryContext memory = CurrentMemoryContext;
    scratch_begin();
    if (IsA(locker, ModifyTableState)) {
        *locks = copy_lock(memory, predict_change((ModifyTableState *)locker, input, projections));
        if (locker->ps_ExprContext) ResetExprContext(locker->ps_ExprContext);
    } else {
        foreach_ptr(ExecAuxRowMark, mark, ((LockRowsState *)locker)->lr_arowMarks) {
            if (mark_has_row(mark, input)) *locks++ = copy_lock(memory, lock_of_mark(mark, input));
        }
    }
    scratch_end();
}
