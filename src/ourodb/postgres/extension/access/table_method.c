/* The table access method: leads PostgreSQL's reads to cursor.c, and its writes to modify.c. A table's own file exists,
 * as PostgreSQL expects, and stays empty.
 */

#include "table_method.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/relations.h"
#include "../feed/capture.h"
#include "../transaction/buffer.h"
#include "../transaction/descriptors.h"
#include "../transaction/oids.h"
#include "../transaction/row_counts.h"
#include "../transaction/statement.h"
#include "../transaction/xmin_marks.h"
#include "../write/builds.h"
#include "../write/modify.h"
#include "../write/row_movement.h"
#include "analyze.h"
#include "appends.h"
#include "bitmap_scan.h"
#include "methods.h"
#include "parallel_scans.h"
#include "planner.h"
#include "sizes.h"

#include "access/multixact.h"
#include "catalog/storage.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/smgr.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

static const TupleTableSlotOps *slot_callbacks(Relation table) { return &TTSOpsHeapTuple; }

/* Checks a table's stored format once. PostgreSQL drops the mark of that check when the table changes. */
static void check_format(Relation table) {
    if (table->rd_amcache) return;
    descriptor_check(table);
    table->rd_amcache = MemoryContextAlloc(CacheMemoryContext, 1);
}

static TableScanDesc begin_scan(Relation table, Snapshot snapshot, int key_count, ScanKey keys,
                                ParallelTableScanDesc parallel, uint32 flags) {
    if (key_count > 0) refuse("scan keys without an index", "Read the table with SQL.");
    check_format(table);
    RelationIncrementReferenceCount(table);
    TableScan *scan = palloc_object(TableScan);
    *scan =
        (TableScan){.base = {.rs_rd = table, .rs_snapshot = snapshot, .rs_flags = flags}, .cursor = cursor_open(table)};
    scan->cursor->plan.keeping = current_statement->keeping;
    scan->base.rs_parallel = parallel;
    if (flags & SO_TYPE_SAMPLESCAN) scan->sample = palloc0_object(Sample);
    return &scan->base;
}

static void rescan(TableScanDesc scan, ScanKey keys, bool sets_options, bool has_strategy, bool syncs, bool by_page) {
    cursor_reset(((TableScan *)scan)->cursor);
    bitmap_scan_reset((TableScan *)scan);
    Sample *sample = ((TableScan *)scan)->sample;
    if (sample) *sample = (Sample){.basis = sample->basis};
}

static void end_scan(TableScanDesc scan) {
    cursor_close(((TableScan *)scan)->cursor);
    RelationDecrementReferenceCount(scan->rs_rd);
    if (scan->rs_flags & SO_TEMP_SNAPSHOT) UnregisterSnapshot(scan->rs_snapshot);
    pfree(scan);
}

static void show_current(Cursor *cursor, TupleTableSlot *slot) {
    /* Other callers may keep a row beyond the next. */
    if ((cursor->plan.node || statement_is(T_CopyStmt)) && cursor_lend(cursor, slot)) return;
    ItemPointerData ctid;
    cursor_ctid(cursor, &ctid);
    row_show(RelationGetRelid(cursor->table), cursor->current->value, &ctid, slot);
}

static SharedScan *shared_scan_in(ParallelTableScanDesc parallel) {
    return (SharedScan *)((char *)parallel + MAXALIGN(sizeof *parallel));
}

static Size size_of_parallel_scan(Relation table) {
    return MAXALIGN(sizeof(ParallelTableScanDescData)) + MAXALIGN(shared_scan_bytes());
}

static void restart_parallel_scan(Relation table, ParallelTableScanDesc parallel) {
    shared_scan_init(shared_scan_in(parallel));
}

static Size prepare_parallel_scan(Relation table, ParallelTableScanDesc parallel) {
    parallel->phs_locator = table->rd_locator;
    parallel->phs_syncscan = false;
    restart_parallel_scan(table, parallel);
    return size_of_parallel_scan(table);
}

static void start_scan(TableScanDesc scan) {
    Cursor *cursor = ((TableScan *)scan)->cursor;
    MemoryContext caller = MemoryContextSwitchTo(cursor->search_memory);
    Snapshot snapshot = parallel_scan_prepare(cursor, scan, scan->rs_snapshot);
    /* Only the workers of a plan have their leader's moment. */
    if (scan->rs_parallel && !cursor->plan.node) refuse("parallel scans outside a query", "Read the table with SQL.");
    cursor_start(cursor, view_of(snapshot), search_under(relation_space(scan->rs_rd)), false);
    if (scan->rs_parallel) cursor_share(cursor, shared_scan_in(scan->rs_parallel), false);
    append_scans_fetch(cursor);
    MemoryContextSwitchTo(caller);
    if (scan->rs_flags & SO_TYPE_SEQSCAN) pgstat_count_heap_scan(scan->rs_rd);
}

static pg_noinline bool find_row(TableScanDesc scan, ScanDirection direction, TupleTableSlot *slot) {
    Cursor *cursor = ((TableScan *)scan)->cursor;
    if (!cursor->view.moment) start_scan(scan);
    if (!cursor_step(cursor, direction)) {
        ExecClearTuple(slot);
        return false;
    }
    show_current(cursor, slot);
    if (scan->rs_flags & SO_TYPE_SEQSCAN) pgstat_count_heap_getnext(scan->rs_rd);
    return true;
}

static bool next_row(TableScanDesc scan, ScanDirection direction, TupleTableSlot *slot) {
    PgStat_TableStatus *status = scan->rs_rd->pgstat_info;
    Cursor *cursor = ((TableScan *)scan)->cursor;
    int passed = cursor->plan.prefilter ? cursor_pass_rejected(cursor, direction) : 0;
    bool is_lent = cursor_lend_next(cursor, direction, slot);
    /* The first row has made the status, if PostgreSQL counts. */
    if (status && scan->rs_flags & SO_TYPE_SEQSCAN) status->counts.tuples_returned += passed + is_lent;
    return is_lent || find_row(scan, direction, slot);
}

/* To the executor, all rows of a TABLESAMPLE lie in one block. */
static bool start_tablesample(TableScanDesc scan, SampleScanState *node) {
    if (((TableScan *)scan)->cursor->view.moment) return false;
    start_scan(scan);
    sample_begin(((TableScan *)scan)->sample, node, ((TableScan *)scan)->cursor);
    return true;
}

static bool next_of_tablesample(TableScanDesc scan, SampleScanState *node, TupleTableSlot *slot) {
    Cursor *cursor = ((TableScan *)scan)->cursor;
    if (!sample_step(((TableScan *)scan)->sample, node, cursor)) return false;
    show_current(cursor, slot);
    pgstat_count_heap_getnext(scan->rs_rd);
    return true;
}

static bool next_of_bitmap(TableScanDesc scan, TupleTableSlot *slot, bool *needs_test, uint64 *lossy, uint64 *exact) {
    if (!bitmap_scan_step((TableScan *)scan, needs_test)) return false;
    show_current(((TableScan *)scan)->cursor, slot);
    pgstat_count_heap_fetch(scan->rs_rd);
    return true;
}

/* `WHERE ctid = ANY (SELECT ctid ...)` asks for rows that the same snapshot has just read. The cache may not have kept
 * them, and another read would cost a request for each.
 */
static bool was_just_read(Row row, ItemPointer ctid, Snapshot snapshot) {
    if (!row.value.data || !IsMVCCSnapshot(snapshot) || space_is_private(buffer_space(row.key))) return false;
    BufferItem *item = buffer_find(row.key);
    return !(item && item->write) && !row_is_own(row.value) && ctid_was_read_at(ctid, *view_of(snapshot).moment);
}

/* Fetches a row's version by its ctid. Without a slot it only tells whether the snapshot sees the version. */
static bool fetch_version(Relation table, ItemPointer ctid, Snapshot snapshot, TupleTableSlot *slot) {
    scratch_begin();
    Row row = ctid_row(table, ctid);
    bool is_visible = was_just_read(row, ctid, snapshot) || row_is_visible(row, snapshot);
    if (is_visible && slot) row_show(RelationGetRelid(table), row.value, ctid, slot);
    scratch_end();
    return is_visible;
}

static bool satisfies_snapshot(Relation table, TupleTableSlot *slot, Snapshot snapshot) {
    return fetch_version(table, &slot->tts_tid, snapshot, NULL);
}

static bool is_valid_ctid(TableScanDesc scan, ItemPointer ctid) { return ItemPointerIsValid(ctid); }

/* For WHERE CURRENT OF: the version of a cursor's row that the scan sees. */
static void find_latest_version(TableScanDesc scan, ItemPointer ctid) {
    scratch_begin();
    ReadView view = view_of(scan->rs_snapshot);
    Row row = ctid_row(scan->rs_rd, ctid);
    if (row.value.data) {
        Row latest = {move_follow(row, view.command), NO_BYTES};
        latest.value = transaction_get_one(view, latest.key);
        if (row_lives_in(row, latest.value)) *ctid = ctid_keep(scan->rs_rd, latest, KEEP_IDENTITY);
        else modify_refuse_if_moved(scan->rs_rd, row);
    }
    scratch_end();
}

static IndexFetchTableData *begin_fetch(Relation table) {
    IndexFetch *fetch = palloc0_object(IndexFetch);
    fetch->base.rel = table;
    return &fetch->base;
}

static void reset_fetch(IndexFetchTableData *fetch) { ((IndexFetch *)fetch)->found = NULL; }

static void end_fetch(IndexFetchTableData *fetch) { pfree(fetch); }

/* The executor asks the index for a ctid, and then the table for its row. The cursor has read both. */
static bool fetch_found(IndexFetchTableData *fetch, ItemPointer ctid, Snapshot snapshot, TupleTableSlot *slot,
                        bool *has_more, bool *is_dead) {
    const Row *found = ((IndexFetch *)fetch)->found;
    *has_more = false;
    if (!found) return fetch_version(fetch->rel, ctid, snapshot, slot);
    /* An index-only scan only asks whether the row is visible, and a lent row is in its slot already. */
    if (!((IndexFetch *)fetch)->values_memory && !((IndexFetch *)fetch)->is_shown)
        row_show(RelationGetRelid(fetch->rel), found->value, ctid, slot);
    return true;
}

static void create_storage(Relation table, const RelFileLocator *locator, char persistence, TransactionId *frozen,
                           MultiXactId *oldest_multi) {
    Bytes space = space_of(locator->dbOid, locator->relNumber);
    if (persistence == RELPERSISTENCE_TEMP) {
        /* REFRESH ... CONCURRENTLY compares the view with a temporary copy, and drops that. */
        if (!statement_is(T_RefreshMatViewStmt))
            refuse("temporary tables in its own access method", "Leave out USING.");
        oids_check_temporary_space(*locator);
        transaction_drop_space(space);
    }
    *frozen = InvalidTransactionId;
    *oldest_multi = InvalidMultiXactId;
    smgrclose(RelationCreateStorage(*locator, persistence, true));
    if (persistence != RELPERSISTENCE_TEMP) xmin_marks_before_new_table();
    buffer_make_space(space);
    if (persistence != RELPERSISTENCE_TEMP) descriptor_give_to_table(table, *locator);
    buffer_space(space)->past = PAST_NONE;
    if (RelFileLocatorEquals(*locator, table->rd_locator)) row_counts_note_recount(table, 0);
    capture_truncation();
}

/* PostgreSQL empties a table in place if this subtransaction made it. The store may have its rows already. */
static void truncate_new_table(Relation table) { build_new_space(table); }

static void refuse_tablespace(Relation table, const RelFileLocator *locator) {
    refuse("tablespaces", "Leave the table where it is.");
}

static void copy_for_cluster(Relation from, Relation to, Relation index, bool sorts, TransactionId oldest,
                             TransactionId *frozen, MultiXactId *oldest_multi, double *rows, double *removed,
                             double *dead) {
    *frozen = InvalidTransactionId;
    *oldest_multi = InvalidMultiXactId;
    *rows = build_copy(from, to);
}

static uint64 size_of_fork(Relation table, ForkNumber fork) {
    return fork == MAIN_FORKNUM ? (uint64)size_in_pages(table) * BLCKSZ : 0;
}

/* No index method gets here through its handler (index_method.c). */
static double refuse_index_method(Relation table, Relation index, IndexInfo *info, bool syncs, bool takes_any,
                                  bool reports, BlockNumber first, BlockNumber count, IndexBuildCallback callback,
                                  void *state, TableScanDesc scan) {
    refuse(psprintf("the index method \"%s\"", get_am_name(index->rd_rel->relam)), "Use a btree or hash index.");
}

static bool needs_toast_table(Relation table) { return false; }

static const TableAmRoutine routine = {
    .type = T_TableAmRoutine,
    .slot_callbacks = slot_callbacks,
    .scan_begin = begin_scan,
    .scan_end = end_scan,
    .scan_rescan = rescan,
    .scan_getnextslot = next_row,
    .scan_bitmap_next_tuple = next_of_bitmap,
    .scan_sample_next_block = start_tablesample,
    .scan_sample_next_tuple = next_of_tablesample,
    .parallelscan_estimate = size_of_parallel_scan,
    .parallelscan_initialize = prepare_parallel_scan,
    .parallelscan_reinitialize = restart_parallel_scan,
    .index_fetch_begin = begin_fetch,
    .index_fetch_reset = reset_fetch,
    .index_fetch_end = end_fetch,
    .index_fetch_tuple = fetch_found,
    .tuple_fetch_row_version = fetch_version,
    .tuple_tid_valid = is_valid_ctid,
    .tuple_get_latest_tid = find_latest_version,
    .tuple_satisfies_snapshot = satisfies_snapshot,
    .tuple_insert = modify_insert,
    .tuple_insert_speculative = modify_insert_speculative,
    .tuple_complete_speculative = modify_complete_speculative,
    .multi_insert = modify_insert_many,
    .tuple_delete = modify_delete,
    .tuple_update = modify_update,
    .tuple_lock = modify_lock,
    .relation_set_new_filelocator = create_storage,
    .relation_nontransactional_truncate = truncate_new_table,
    .relation_copy_data = refuse_tablespace,
    .relation_copy_for_cluster = copy_for_cluster,
    .relation_vacuum = vacuum_table,
    .scan_analyze_next_block = analyze_next_block,
    .scan_analyze_next_tuple = analyze_next_row,
    .index_build_range_scan = refuse_index_method,
    .index_validate_scan = build_validate,
    .relation_size = size_of_fork,
    .relation_needs_toast_table = needs_toast_table,
    .relation_estimate_size = planner_estimate_size,
};

PG_FUNCTION_INFO_V1(ourodb_table_handler);

Datum ourodb_table_handler(PG_FUNCTION_ARGS) { PG_RETURN_POINTER(&routine); }

/* The image declares our handler as a second name of the built-in one, so that the catalog has no library's path. */
static Datum either_table_handler(PG_FUNCTION_ARGS) {
    if (fcinfo->flinfo->fn_oid == F_HEAP_TABLEAM_HANDLER) return heap_tableam_handler(fcinfo);
    return ourodb_table_handler(fcinfo);
}

void table_method_init(void) {
    relations_init(&routine);
    builtin_replace(F_HEAP_TABLEAM_HANDLER, either_table_handler);
}
