/* PostgreSQL tells an access method nothing of the plan. The executor opens a scan at its first row unless the node has
 * one already, so this file opens them first.
 */

#include "advice.h"

#include "buffer.h"
#include "methods.h"
#include "ourodb.h"
#include "refusals.h"

#include "access/tableam.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "utils/fmgroids.h"

enum { CTID_COLUMN = SelfItemPointerAttributeNumber - FirstLowInvalidHeapAttributeNumber };

/* What a node hands down to its children. */
typedef struct {
    Advice advice;
    bool locks;
    bool reads_all;
    bool *has_scans;
} Descent;

static bool names_ctid(const PlannedStmt *statement) {
    foreach_node(RTEPermissionInfo, table, statement->permInfos) {
        if (bms_is_member(CTID_COLUMN, table->selectedCols)) return true;
    }
    return false;
}

static bool returns_ctid(const Scan *scan) {
    Bitmapset *columns = NULL;
    pull_varattnos((Node *)scan->plan.targetlist, scan->scanrelid, &columns);
    return bms_is_member(CTID_COLUMN, columns);
}

/* The lowest and the highest bound mean the same in every transaction. */
static bool is_bounded_ctid(Node *column, Node *bound) {
    if (!IsA(column, Var) || ((Var *)column)->varattno != SelfItemPointerAttributeNumber) return false;
    if (IsA(bound, Param)) return ((Param *)bound)->paramkind == PARAM_EXTERN;
    if (!IsA(bound, Const) || ((Const *)bound)->constisnull) return false;
    ItemPointer ctid = DatumGetItemPointer(((Const *)bound)->constvalue);
    BlockNumber block = ItemPointerGetBlockNumberNoCheck(ctid);
    return block != InvalidBlockNumber && (block > 0 || ctid->ip_posid > 0);
}

/* A client that reads a table in such pieces would miss rows. */
static bool refuse_ctid_ranges(Node *node, void *context) {
    Oid function = node && IsA(node, OpExpr) ? ((OpExpr *)node)->opfuncid : InvalidOid;
    if (function == F_TIDLT || function == F_TIDLE || function == F_TIDGT || function == F_TIDGE) {
        Node *left = get_leftop(node);
        Node *right = get_rightop(node);
        if (is_bounded_ctid(left, right) || is_bounded_ctid(right, left))
            refuse("ranges of ctid", "Divide the table by its primary key.");
    }
    return expression_tree_walker(node, refuse_ctid_ranges, context);
}

static Cursor *open_scan(ScanState *node) {
    Snapshot snapshot = node->ps.state->es_snapshot;
    Relation table = node->ss_currentRelation;
    if (IsA(node, SeqScanState)) node->ss_currentScanDesc = table_beginscan(table, snapshot, 0, NULL);
    if (IsA(node, BitmapHeapScanState)) node->ss_currentScanDesc = table_beginscan_bm(table, snapshot, 0, NULL);
    if (IsA(node, SampleScanState))
        node->ss_currentScanDesc = table_beginscan_sampling(table, snapshot, 0, NULL, false, false, false);
    if (node->ss_currentScanDesc) return ((TableScan *)node->ss_currentScanDesc)->cursor;
    IndexScanState *scan = (IndexScanState *)node;
    scan->iss_ScanDesc =
        index_beginscan(table, scan->iss_RelationDesc, snapshot, &scan->iss_Instrument, scan->iss_NumScanKeys, 0);
    if (scan->iss_NumRuntimeKeys == 0)
        index_rescan(scan->iss_ScanDesc, scan->iss_ScanKeys, scan->iss_NumScanKeys, NULL, 0);
    return scan->iss_ScanDesc->opaque;
}

static void advise_scan(ScanState *node, Descent descent) {
    Advice advice = descent.advice;
    if (advice.keeping == KEEP_IDENTITY) refuse_ctid_ranges((Node *)node->ps.plan->qual, NULL);
    if (advice.keeping == KEEP_NONE && returns_ctid((Scan *)node->ps.plan)) advice.keeping = KEEP_ROW;
    if (descent.locks && (IsA(node, SeqScanState) || IsA(node, IndexScanState))) advice.locker = node;
    if (descent.reads_all) advice.expected_rows = node->ps.plan->plan_rows;
    if (node->ps.qual || IsA(node, SampleScanState)) advice.limit = NULL;
    Cursor *cursor = open_scan(node);
    cursor->advice = advice;
    cursor->display->table = RelationGetRelid(node->ss_currentRelation);
    *descent.has_scans = true;
}

static void note_row_mark(Descent *descent, const PlanRowMark *mark) {
    descent->locks = RowMarkRequiresRowShareLock(mark->markType) && mark->waitPolicy == LockWaitBlock;
    if (mark->markType == ROW_MARK_EXCLUSIVE) descent->advice.mode = LockTupleExclusive;
    else if (mark->markType == ROW_MARK_NOKEYEXCLUSIVE) descent->advice.mode = LockTupleNoKeyExclusive;
    else descent->advice.mode = mark->markType == ROW_MARK_SHARE ? LockTupleShare : LockTupleKeyShare;
    if (mark->waitPolicy == LockWaitSkip) descent->advice.limit = NULL;
}

static bool may_set_keys(ModifyTableState *update) {
    for (int i = 0; i < update->mt_nrels; i++) {
        if (ExecUpdateLockMode(update->ps.state, &update->resultRelInfo[i]) == LockTupleExclusive) return true;
    }
    return false;
}

static Descent descend(PlanState *node, Descent descent) {
    if (IsA(node, LimitState)) {
        descent.advice.limit = (LimitState *)node;
        descent.reads_all = descent.locks = false;
    } else if (IsA(node, LockRowsState) && list_length(((LockRows *)node->plan)->rowMarks) == 1) {
        note_row_mark(&descent, linitial(((LockRows *)node->plan)->rowMarks));
        /* A cursor locks only the rows that it fetches. */
        descent.reads_all = false;
    } else if (IsA(node, ModifyTableState)) {
        CmdType operation = ((ModifyTableState *)node)->operation;
        descent.locks = operation == CMD_UPDATE || operation == CMD_DELETE;
        descent.advice.mode = operation == CMD_DELETE ? LockTupleExclusive : LockTupleNoKeyExclusive;
        descent.advice.may_set_keys = operation == CMD_UPDATE && may_set_keys((ModifyTableState *)node);
        descent.reads_all = true;
    } else if (IsA(node, AppendState)) {
        descent.advice.is_only_read = false;
    } else {
        descent.advice = (Advice){.keeping = descent.advice.keeping};
        descent.locks = false;
        descent.reads_all = IsA(node, SortState) || IsA(node, HashState) || IsA(node, AggState);
    }
    return descent;
}

static void advise(PlanState *node, Descent descent);

typedef struct {
    List *subplans;
    Descent descent;
} Walk;

static bool advise_child(PlanState *child, Walk *walk) {
    if (!list_member_ptr(walk->subplans, child)) advise(child, walk->descent);
    return false;
}

static void advise(PlanState *node, Descent descent) {
    if (IsA(node, SeqScanState) || IsA(node, IndexScanState) || IsA(node, BitmapHeapScanState) ||
        IsA(node, SampleScanState)) {
        if (table_is_stored(((ScanState *)node)->ss_currentRelation)) advise_scan((ScanState *)node, descent);
        return;
    }
    Walk walk = {node->state->es_subplanstates, descend(node, descent)};
    planstate_tree_walker(node, advise_child, &walk);
}

bool advice_give(QueryDesc *query) {
    bool has_scans = false;
    Descent descent = {.advice.keeping = names_ctid(query->plannedstmt) ? KEEP_IDENTITY : KEEP_NONE,
                       .has_scans = &has_scans};
    MemoryContext caller = MemoryContextSwitchTo(query->estate->es_query_cxt);
    foreach_ptr(PlanState, subplan, query->estate->es_subplanstates) {
        if (subplan) advise(subplan, descent);
    }
    descent.reads_all = true;
    descent.advice.is_only_read = query->estate->es_subplanstates == NIL;
    advise(query->planstate, descent);
    MemoryContextSwitchTo(caller);
    return has_scans;
}

/* A statement without a moment yet behaves as if it had begun when it got the lock. */
void advice_read_by_lock(Cursor *cursor) {
    const Advice *advice = &cursor->advice;
    const Search *search = &cursor->search;
    if (!advice->locker || advice->may_set_keys || !advice->is_only_read || advice->locker->ps.qual) return;
    if (IsolationUsesXactSnapshot() || *cursor->view.moment != MOMENT_NEW) return;
    if (!cursor_seeks_one_row(cursor) || !search->is_exact) return;
    Row row = {.key = search->spans[0].first};
    BufferItem *item = buffer_find(row.key);
    if (space_is_private(buffer_space(row.key)) || (item && item->write)) return;
    /* The value of an earlier KEY SHARE may be old in all but its keys, which is all that a foreign key reads. */
    bool checks_foreign_key =
        InNoForceRLSOperation() && advice->locker->ps.state->es_top_eflags & EXEC_FLAG_SKIP_TRIGGERS;
    if (item && item->grant && advice->mode == LockTupleKeyShare && !checks_foreign_key) return;
    transaction_lock_stored(&row, 1, advice->mode, LOCK_IF_PRESENT);
    cursor_answer(cursor, row);
}

static bool passes(ScanState *node, Row row) {
    if (!node->ps.qual) return true;
    ExprContext *context = node->ps.ps_ExprContext;
    row_show(RelationGetRelid(node->ss_currentRelation), row.value, NULL, node->ss_ScanTupleSlot);
    context->ecxt_scantuple = node->ss_ScanTupleSlot;
    return ExecQualAndReset(node->ps.qual, context);
}

void advice_lock_ahead(Cursor *cursor, Row *rows, int count) {
    const Advice *advice = &cursor->advice;
    ScanState *node = advice->locker;
    if (!node || advice->expected_rows == 0 || advice->keeping != KEEP_ROW || count < LOCK_AHEAD_ROWS_MIN) return;
    if (advice->may_set_keys || (IsA(node, IndexScanState) && !cursor->search.is_exact)) return;
    Node *conditions = (Node *)node->ps.plan->qual;
    if (contain_subplans(conditions) || contain_volatile_functions(conditions)) return;
    Pair *wanted = palloc_array(Pair, count);
    int wanted_count = 0;
    for (int i = 0; i < count; i++) {
        if (!rows[i].value.data) continue;
        if (!passes(node, rows[i])) {
            rows[i].value = NO_BYTES;
            InstrCountFiltered1(node, 1);
        } else if (!item_write_seen(buffer_find(rows[i].key), InvalidCommandId)) {
            wanted[wanted_count++] = rows[i];
        }
    }
    if (!space_is_private(buffer_space(rows->key)))
        transaction_lock_stored(wanted, wanted_count, advice->mode, LOCK_IF_PRESENT);
}
