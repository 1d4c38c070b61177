/* Tells each scan what its plan will do with the rows, and reads a row by its lock where that saves a request.
 *
 * PostgreSQL tells an access method nothing of the plan. The executor opens a scan at its first row unless the node has
 * one already, so this file opens them first.
 */

#include "scan_plan.h"

#include "../base/errors.h"
#include "../base/relations.h"
#include "../transaction/buffer.h"
#include "../transaction/statement.h"
#include "appends.h"
#include "lock_ahead.h"
#include "lock_buffers.h"
#include "look_ahead.h"
#include "methods.h"
#include "parallel_scans.h"
#include "upserts.h"

#include "access/tableam.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/fmgroids.h"
#include "utils/syscache.h"

enum { CTID_COLUMN = SelfItemPointerAttributeNumber - FirstLowInvalidHeapAttributeNumber, UNNOTICED_US = 1000 };

/* What a node hands down to its children. */
typedef struct {
    PlanState *root;
    ScanPlan plan;
    bool locks;
    bool skips_locked; /* The parent locks each row that the node returns, with SKIP LOCKED. */
    bool reads_all;
    bool fills_table;
    bool *needs_moment;
    const CatalogVersion *catalog;
    Agg *aggregate; /* The parent node, if it is an aggregate. */
    PlanState *parent;
    Pipeline pipeline;
    AppendScans *append; /* The scans under the nearest Append, or NULL; and the number of its child. */
    int child;
} Descent;

static bool names_ctid(const PlannedStmt *statement) {
    foreach_node(RTEPermissionInfo, table, statement->permInfos) {
        if (bms_is_member(CTID_COLUMN, table->selectedCols)) return true;
    }
    return false;
}

/* PostgreSQL lists the functions of a plan that aren't built in. */
static bool calls_users_functions(const PlannedStmt *statement) {
    foreach_node(PlanInvalItem, item, statement->invalItems) {
        if (item->cacheId == PROCOID) return true;
    }
    return false;
}

bool scan_plan_calls_users_functions(const PlannedStmt *statement) { return calls_users_functions(statement); }

static bool reads_ctid(const Scan *scan) {
    Bitmapset *columns = NULL;
    pull_varattnos((Node *)scan->plan.targetlist, scan->scanrelid, &columns);
    pull_varattnos((Node *)scan->plan.qual, scan->scanrelid, &columns);
    return bms_is_member(CTID_COLUMN, columns);
}

#define PIECES_HINT "Compare the ctid itself with the bounds of pages, or divide the table by its primary key."

static bool is_ctid(const Node *node) {
    return IsA(node, Var) && ((Var *)node)->varattno == SelfItemPointerAttributeNumber;
}

static bool is_text_of_ctid(const Node *node) {
    return IsA(node, CoerceViaIO) && is_ctid((Node *)((CoerceViaIO *)node)->arg);
}

/* A comparison of rows calls none of the functions that ctids.c replaces. It is right for another row's ctid, and for
 * the lowest and the highest ctid, which mean the same in every transaction.
 */
static void check_bound_in_row(Node *column, Node *bound) {
    if (!is_ctid(column) || contain_var_clause(bound)) return;
    if (IsA(bound, Param) && ((Param *)bound)->paramkind != PARAM_EXTERN) return;
    if (IsA(bound, Const)) {
        if (((Const *)bound)->constisnull) return;
        ItemPointer ctid = DatumGetItemPointer(((Const *)bound)->constvalue);
        BlockNumber page = ItemPointerGetBlockNumberNoCheck(ctid);
        if (page == InvalidBlockNumber || (page == 0 && ctid->ip_posid == 0)) return;
    }
    refuse("a range of ctid in a comparison of rows", PIECES_HINT);
}

/* Whether an expression takes a ctid apart or hashes it, as `(ctid::text::point)[0]` and `hashtext(ctid::text)` do. A
 * cast to varchar or back to tid leaves it whole.
 */
static bool computes_from_ctid(Node *node) {
    if (IsA(node, CoerceViaIO))
        return ((CoerceViaIO *)node)->resulttype != TIDOID && is_text_of_ctid((Node *)((CoerceViaIO *)node)->arg);
    if (!IsA(node, FuncExpr) || !((FuncExpr *)node)->args) return false;
    FuncExpr *call = (FuncExpr *)node;
    if (call->funcid == F_HASHTID || call->funcid == F_HASHTIDEXTENDED) return is_ctid(linitial(call->args));
    bool is_cast = call->funcformat == COERCE_EXPLICIT_CAST || call->funcformat == COERCE_IMPLICIT_CAST;
    return !is_cast && call->funcid < FirstGenbkiObjectId && is_text_of_ctid(linitial(call->args));
}

/* A row has another ctid in each transaction. So a client would miss rows if it divided a table by the numbers in its
 * ctids. This refuses the conditions of that kind which ctids.c can't answer.
 */
static bool refuse_unsound_pieces(Node *node, void *context) {
    if (!node) return false;
    if (computes_from_ctid(node)) refuse("choosing rows by the numbers in their ctids", PIECES_HINT);
    if (IsA(node, RowCompareExpr)) {
        RowCompareExpr *rows = (RowCompareExpr *)node;
        for (int i = 0; i < list_length(rows->largs); i++) {
            check_bound_in_row(list_nth(rows->largs, i), list_nth(rows->rargs, i));
            check_bound_in_row(list_nth(rows->rargs, i), list_nth(rows->largs, i));
        }
    }
    return expression_tree_walker(node, refuse_unsound_pieces, context);
}

static Cursor *open_scan(ScanState *node) {
    Assert(table_is_stored(node->ss_currentRelation));
    Snapshot snapshot = node->ps.state->es_snapshot;
    Relation table = node->ss_currentRelation;
    if (IsA(node, SeqScanState)) node->ss_currentScanDesc = table_beginscan(table, snapshot, 0, NULL);
    if (IsA(node, BitmapHeapScanState)) node->ss_currentScanDesc = table_beginscan_bm(table, snapshot, 0, NULL);
    if (IsA(node, SampleScanState))
        node->ss_currentScanDesc = table_beginscan_sampling(table, snapshot, 0, NULL, false, false, false);
    if (node->ss_currentScanDesc) return ((TableScan *)node->ss_currentScanDesc)->cursor;
    IndexNode index = index_node_of(node);
    /* No stored index orders an index-only scan by distance. */
    ScanKey orders = IsA(node, IndexScanState) ? ((IndexScanState *)node)->iss_OrderByKeys : NULL;
    int order_count = orders ? ((IndexScanState *)node)->iss_NumOrderByKeys : 0;
    IndexScanDesc scan = *index.scan =
        index_beginscan(table, index.index, snapshot, index.counts, index.key_count, order_count);
    scan->xs_want_itup = IsA(node, IndexOnlyScanState);
    if (index.computed_count == 0) index_rescan(scan, index.keys, index.key_count, orders, order_count);
    return scan->opaque;
}

/* A scan without a projection passes whole rows on, of which an aggregate reads only what it names. */
static uint64 unread_columns(ScanState *node, const Agg *aggregate) {
    Scan *scan = (Scan *)node->ps.plan;
    if (!IsA(scan, SeqScan)) return 0;
    Bitmapset *read = NULL;
    pull_varattnos((Node *)scan->plan.qual, scan->scanrelid, &read);
    if (node->ps.ps_ProjInfo || !aggregate || aggregate->groupingSets) {
        pull_varattnos((Node *)scan->plan.targetlist, scan->scanrelid, &read);
    } else {
        pull_varattnos((Node *)list_make2(aggregate->plan.targetlist, aggregate->plan.qual), OUTER_VAR, &read);
        for (int i = 0; i < aggregate->numCols; i++)
            read = bms_add_member(read, aggregate->grpColIdx[i] - FirstLowInvalidHeapAttributeNumber);
    }
    uint64 unread = PG_UINT64_MAX;
    for (int member = -1; (member = bms_next_member(read, member)) >= 0;) {
        int column = member + FirstLowInvalidHeapAttributeNumber;
        if (column == InvalidAttrNumber) return 0;
        if (0 < column && column <= 64) unread &= ~(UINT64CONST(1) << (column - 1));
    }
    return unread;
}

static bool may_read_by_lock(const ScanPlan *plan) {
    return plan->locker && !plan->key_update && plan->is_only_read && !plan->locker->ps.qual;
}

/* Whether lock_first_free can tell which rows the scan will return. It tests them before they have a ctid, and doesn't
 * know which entries of an index that drifts will be skipped. */
static bool may_test_before_lock(ScanState *node) {
    if (!IsA(node, SeqScanState) && !IsA(node, IndexScanState)) return false;
    Bitmapset *read = NULL;
    pull_varattnos((Node *)node->ps.plan->qual, ((Scan *)node->ps.plan)->scanrelid, &read);
    if (bms_is_member(CTID_COLUMN, read)) return false;
    return IsA(node, SeqScanState) || !layout_of_index(((IndexScanState *)node)->iss_RelationDesc)->may_drift;
}

static void visit_scan(ScanState *node, Descent descent) {
    ScanPlan plan = descent.plan;
    if (plan.keeping == KEEP_IDENTITY) refuse_unsound_pieces((Node *)node->ps.plan->qual, NULL);
    Scan *scan = (Scan *)node->ps.plan;
    if (!reads_ctid(scan)) {
        plan.keeping = KEEP_NONE;
    } else if (plan.keeping == KEEP_NONE) {
        bool is_target = ExecRelationIsTargetRelation(node->ps.state, scan->scanrelid);
        plan.keeping = is_target ? keeping_of_changes(node->ss_currentRelation) : KEEP_ROW;
    }
    if (descent.locks && (IsA(node, SeqScanState) || IsA(node, IndexScanState))) plan.locker = node;
    if (descent.locks && descent.reads_all && IsA(node, BitmapHeapScanState)) plan.locker = node;
    if (descent.skips_locked && may_test_before_lock(node)) {
        plan.skipper = node;
        plan.skip_locked = lock_first_free;
    }
    if (descent.reads_all) plan.expected_rows = node->ps.plan->plan_rows;
    if (node->ps.qual || IsA(node, SampleScanState)) plan.limit = NULL;
    if (plan.keeping == KEEP_NONE) plan.unread_columns = unread_columns(node, descent.aggregate);
    if (IsA(node, SeqScanState) && node->ps.qual) plan.prefilter = prefilter_create(node);
    if (plan.keeping != KEEP_NONE && !may_read_by_lock(&plan)) plan.pipeline = descent.pipeline;
    pipeline_count_results(&plan.pipeline);
    const PlannedStmt *statement = node->ps.state->es_plannedstmt;
    plan.only_reads = !locks_or_writes(statement);
    plan.prefers_buffers = descent.plan.keeping == KEEP_NONE && plan.only_reads && !calls_users_functions(statement);
    plan.fills_table = descent.fills_table;
    plan.is_merged = descent.parent && IsA(descent.parent, MergeAppendState);
    plan.lock_ahead = lock_rows_ahead;
    plan.root = descent.root;
    plan.node = node;
    plan.catalog = *descent.catalog;
    *descent.needs_moment |= !IsA(node, IndexScanState) || !may_read_by_lock(&plan);
    if (node->ps.plan->parallel_aware) {
        parallel_scan_expect(&plan);
        return;
    }
    Cursor *cursor = open_scan(node);
    cursor->plan = plan;
    if (descent.append) append_scans_add(descent.append, descent.child, cursor);
    cursor->borrowed->table = RelationGetRelid(node->ss_currentRelation);
}

/* A partitioned table has one mark for itself, and one for each partition. */
static bool marks_one_table(List *marks) {
    foreach_node(PlanRowMark, mark, marks) {
        if (mark->prti != linitial_node(PlanRowMark, marks)->prti) return false;
    }
    return true;
}

static void note_row_mark(Descent *descent, const PlanRowMark *mark) {
    descent->locks = RowMarkRequiresRowShareLock(mark->markType) && mark->waitPolicy == LockWaitBlock;
    if (mark->markType == ROW_MARK_EXCLUSIVE) descent->plan.mode = LockTupleExclusive;
    else if (mark->markType == ROW_MARK_NOKEYEXCLUSIVE) descent->plan.mode = LockTupleNoKeyExclusive;
    else descent->plan.mode = mark->markType == ROW_MARK_SHARE ? LockTupleShare : LockTupleKeyShare;
    descent->skips_locked = RowMarkRequiresRowShareLock(mark->markType) && mark->waitPolicy == LockWaitSkip;
    if (mark->waitPolicy == LockWaitSkip) descent->plan.limit = NULL;
}

static bool may_set_keys(ModifyTableState *update) {
    for (int i = 0; i < update->mt_nrels; i++) {
        if (ExecUpdateLockMode(update->ps.state, &update->resultRelInfo[i]) == LockTupleExclusive) return true;
    }
    return false;
}

static bool only_counts(PlanState *node) {
    if (!IsA(node, AggState) || ((Agg *)node->plan)->numCols > 0 || ((Agg *)node->plan)->groupingSets) return false;
    PlanState *input = outerPlanState(node);
    return IsA(input, IndexOnlyScanState) && !input->qual && !input->ps_ProjInfo &&
           !contain_var_clause((Node *)node->plan->targetlist) && !contain_var_clause((Node *)node->plan->qual);
}

static Descent descend(PlanState *node, Descent descent) {
    descent.parent = node;
    descent.skips_locked &= IsA(node, AppendState);
    descent.aggregate = IsA(node, AggState) ? (Agg *)node->plan : NULL;
    if (IsA(node, LimitState)) {
        descent.plan.limit = (LimitState *)node;
        descent.reads_all = descent.locks = false;
    } else if (IsA(node, LockRowsState) && marks_one_table(((LockRows *)node->plan)->rowMarks)) {
        note_row_mark(&descent, linitial(((LockRows *)node->plan)->rowMarks));
        /* A cursor locks only the rows that it fetches. */
        descent.reads_all = false;
    } else if (IsA(node, ModifyTableState)) {
        CmdType operation = ((ModifyTableState *)node)->operation;
        /* The INSTEAD OF trigger of a view need not touch the rows that the plan reads. */
        bool is_view = ((ModifyTableState *)node)->rootResultRelInfo->ri_RelationDesc->rd_rel->relkind == RELKIND_VIEW;
        descent.locks = !is_view && (operation == CMD_UPDATE || operation == CMD_DELETE);
        descent.plan.mode = operation == CMD_DELETE ? LockTupleExclusive : LockTupleNoKeyExclusive;
        if (operation == CMD_UPDATE && may_set_keys((ModifyTableState *)node))
            descent.plan.key_update = (ModifyTableState *)node;
        descent.reads_all = true;
    } else if (IsA(node, AppendState)) {
        descent.plan.is_only_read = false;
    } else if (IsA(node, GatherState) || IsA(node, GatherMergeState)) {
        descent.plan = (ScanPlan){.keeping = descent.plan.keeping};
    } else if (IsA(node, MergeAppendState)) {
        descent.plan = (ScanPlan){.keeping = descent.plan.keeping, .limit = descent.plan.limit};
        descent.reads_all = descent.locks = false;
    } else {
        descent.plan = (ScanPlan){.keeping = descent.plan.keeping, .is_only_counted = only_counts(node)};
        descent.locks = false;
        /* An aggregate of sorted rows gives each group as it ends. */
        if (!IsA(node, AggState) || ((Agg *)node->plan)->aggstrategy != AGG_SORTED)
            descent.reads_all = IsA(node, SortState) || IsA(node, HashState) || IsA(node, AggState);
    }
    return descent;
}

static void visit(PlanState *node, Descent descent);

typedef struct {
    List *subplans;
    Descent descent;
} Walk;

static bool visit_child(PlanState *child, Walk *walk) {
    if (!list_member_ptr(walk->subplans, child)) visit(child, walk->descent);
    return false;
}

static void visit_appended(PlanState *node, PlanState **children, int count, Descent descent) {
    descent.append = append_scans_create(node);
    for (descent.child = 0; descent.child < count; descent.child++) visit(children[descent.child], descent);
}

static void visit(PlanState *node, Descent descent) {
    descent.pipeline = pipeline_of_child(descent.pipeline, descent.parent, node, descent.plan.keeping == KEEP_IDENTITY);
    if (IsA(node, SeqScanState) || is_index_node(node) || IsA(node, BitmapHeapScanState) ||
        IsA(node, SampleScanState)) {
        if (table_is_stored(((ScanState *)node)->ss_currentRelation)) visit_scan((ScanState *)node, descent);
        return;
    }
    Walk walk = {node->state->es_subplanstates, descend(node, descent)};
    if (!IsA(node, AppendState)) {
        walk.descent.plan.lock_buffer = lock_buffer_create(descent.root, node);
        upsert_buffer_create(descent.root, node);
    }
    if (IsA(node, NestLoopState)) {
        /* A join by a foreign key gives one row for each outer one. */
        Descent outer = walk.descent;
        outer.plan.limit = descent.plan.limit;
        visit(outerPlanState(node), outer);
        visit(innerPlanState(node), walk.descent);
    } else if (IsA(node, AppendState)) {
        visit_appended(node, ((AppendState *)node)->appendplans, ((AppendState *)node)->as_nplans, walk.descent);
    } else if (IsA(node, MergeAppendState)) {
        MergeAppendState *merge = (MergeAppendState *)node;
        visit_appended(node, merge->mergeplans, merge->ms_nplans, walk.descent);
    } else {
        planstate_tree_walker(node, visit_child, &walk);
    }
}

/* The workers of a parallel plan couldn't tell, so its leader reads as they do. */
static bool fills_table(const QueryDesc *query) {
    CommandDest receiver = query->dest ? query->dest->mydest : DestNone;
    return (receiver == DestIntoRel || receiver == DestTransientRel) && !query->plannedstmt->parallelModeNeeded;
}

bool scan_plan_apply(QueryDesc *query, const CatalogVersion *catalog, bool owns_moment) {
    bool needs_moment = calls_users_functions(query->plannedstmt);
    Descent descent = {query->planstate, .plan.keeping = names_ctid(query->plannedstmt) ? KEEP_IDENTITY : KEEP_NONE};
    descent.needs_moment = &needs_moment;
    descent.catalog = catalog;
    descent.fills_table = fills_table(query);
    MemoryContext caller = MemoryContextSwitchTo(query->estate->es_query_cxt);
    foreach_ptr(PlanState, subplan, query->estate->es_subplanstates) {
        if (subplan) visit(subplan, descent);
    }
    descent.reads_all = true;
    descent.plan.is_only_read = owns_moment && query->estate->es_subplanstates == NIL && !needs_moment;
    visit(query->planstate, descent);
    MemoryContextSwitchTo(caller);
    return needs_moment;
}

/* A plan that may read by a lock has started without its moment. If the moment has come since, it may cover DDL that the
 * plan lacks. A moment that is still open is checked when it comes.
 */
static void check_late_moment(Cursor *cursor) {
    if (!moment_is_open(*cursor->view.moment))
        catalog_version_limit_moment(&cursor->plan.catalog, cursor->plan.root->state, cursor->view.moment);
}

static void take_late_moment(Cursor *cursor) {
    if (!moment_is_open(*cursor->view.moment)) return;
    moment_resolve(cursor->view.moment);
    check_late_moment(cursor);
}

/* A statement that waits for its row must not see what the holder then commits under that key. */
static void lock_before_moment(Cursor *cursor, Row *row) {
    gateway_moment_of_wait = cursor->view.moment;
    PG_TRY();
    {
        transaction_lock_stored(row, 1, cursor->plan.mode, FLAG_IF_PRESENT);
    }
    PG_FINALLY();
    {
        gateway_moment_of_wait = NULL;
    }
    PG_END_TRY();
    check_late_moment(cursor);
}

/* A statement that has read nothing yet behaves as if it had begun when it got the lock, which saves a request. That
 * must not show: after a pause, DDL or a wait that others can see, the statement keeps its moment.
 */
static bool read_by_lock(Cursor *cursor) {
    const ScanPlan *plan = &cursor->plan;
    const Search *search = &cursor->search;
    Moment *moment = cursor->view.moment;
    if (!moment_is_open(*moment) || !cursor_seeks_one_row(cursor) || !search->is_exact) return false;
    Row row = {.key = search->spans[0].first};
    BufferItem *item = buffer_find(row.key);
    if (space_is_private(buffer_space(row.key)) || (item && item->write)) return false;
    /* The value of an earlier KEY SHARE may be old in all but its keys, which is all that a foreign key reads. */
    bool checks_foreign_key =
        statement_is_of_foreign_key() && plan->locker->ps.state->es_top_eflags & EXEC_FLAG_SKIP_TRIGGERS;
    /* A parent that a batch has locked already is there at any moment, so a pause or DDL can't change the check. A busy
     * machine often pauses a backend, and each time the check would otherwise fetch its parent.
     */
    bool has_parent = checks_foreign_key && plan->mode == LockTupleKeyShare && item_is_held(item, plan->mode);
    if (!has_parent && moment_open() > *moment + UNNOTICED_US) return false;
    if (item && item->grant && plan->mode == LockTupleKeyShare && !checks_foreign_key) return false;
    uint64 wait_count = gateway_wait_count();
    lock_before_moment(cursor, &row);
    /* KEY SHARE lets others delete long values, so only a moment keeps them. */
    bool needs_moment = plan->mode == LockTupleKeyShare && !checks_foreign_key && row_long_count(row.value) > 0;
    if (has_parent ||
        (gateway_wait_count() == wait_count && !needs_moment && catalog_version_is_current(&plan->catalog))) {
        *moment = moment_open();
    } else {
        Row locked = row;
        take_late_moment(cursor);
        row.value = transaction_get_one(cursor->view, row.key);
        if (!row.value.data || !row_lives_in(row, locked.value)) transaction_give_back(&locked, 1);
    }
    cursor_answer(cursor, row);
    return true;
}

/* The buffer has such a row whatever the moment. But if its lock is lost, only a moment keeps its long values. And a
 * stronger lock could wait, which the moment must precede.
 */
static bool seeks_own_row(const Cursor *cursor) {
    if (!cursor_seeks_one_row(cursor) || !cursor->search.is_exact) return false;
    BufferItem *item = buffer_find(cursor->search.spans[0].first);
    Write *write = item_write_seen(item, cursor->view.command);
    return write && row_long_count(write->value) == 0 && (!item->grant || item->grant->mode >= cursor->plan.mode);
}

void scan_plan_read_by_lock(Cursor *cursor) {
    if (may_read_by_lock(&cursor->plan) && !read_by_lock(cursor) && !seeks_own_row(cursor)) take_late_moment(cursor);
}
