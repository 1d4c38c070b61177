/* PostgreSQL's own index methods, which turn to the store if the index's table is there. So the catalog, dumps and
 * clients see plain btree indexes with their usual operator classes. An index's own file stays empty.
 *
 * The methods of extensions take the same way. Only pgvector's index anything of a stored table.
 */

#include "index_method.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/relations.h"
#include "../catalog/collations.h"
#include "../format/keys.h"
#include "../large_objects/object_scans.h"
#include "../large_objects/object_tuples.h"
#include "../scan/cell_search.h"
#include "../scan/entry_checks.h"
#include "../scan/lapses.h"
#include "../scan/nearest_search.h"
#include "../scan/vector_search.h"
#include "../servers/name_locks.h"
#include "../transaction/oids.h"
#include "../transaction/statement.h"
#include "../write/builds.h"
#include "../write/conflicts.h"
#include "../write/entries.h"
#include "appends.h"
#include "bitmap_scan.h"
#include "look_ahead.h"
#include "methods.h"
#include "parallel_scans.h"
#include "pgvector_limits.h"
#include "scan_plan.h"
#include "upserts.h"

#include "access/amapi.h"
#include "access/relation.h"
#include "commands/defrem.h"
#include "nodes/nodeFuncs.h"
#include "pgstat.h"
#include "tcop/pquery.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

typedef struct {
    Oid oid;
    PGFunction handler;
    IndexAmRoutine original;
} Method;

static Method methods[] = {
    {.oid = F_BTHANDLER, .handler = bthandler},     {.oid = F_HASHHANDLER, .handler = hashhandler},
    {.oid = F_GISTHANDLER, .handler = gisthandler}, {.oid = F_GINHANDLER, .handler = ginhandler},
    {.oid = F_SPGHANDLER, .handler = spghandler},   {.oid = F_BRINHANDLER, .handler = brinhandler},
};

static List *methods_of_extensions;

static Method *find_method(Oid handler) {
    for (size_t i = 0; i < lengthof(methods); i++) {
        if (methods[i].oid == handler) return &methods[i];
    }
    foreach_ptr(Method, method, methods_of_extensions) {
        if (method->oid == handler) return method;
    }
    return NULL;
}

static Method *method_of(Oid handler) {
    Method *method = find_method(handler);
    if (!method) refuse("an alias of an index handler", "Name the built-in handler.");
    return method;
}

static IndexAmRoutine *original(Relation index) { return &method_of(index->rd_amhandler)->original; }

static bool reads_store(IndexScanDesc scan) {
    return scan->heapRelation ? table_is_stored(scan->heapRelation) : index_is_stored(scan->indexRelation);
}

static void check_method_of_extension(Relation index) {
    char *method = psprintf("the index method \"%s\"", get_am_name(index->rd_rel->relam));
    if (index->rd_index->indisunique || index->rd_index->indisexclusion)
        refuse(psprintf("constraints with %s", method), "Use btree or gist.");
}

static IndexBuildResult *build(Relation table, Relation index, IndexInfo *info) {
    if (!table_is_stored(table)) return original(index)->ambuild(table, index, info);
    if (index->rd_amhandler >= FirstNormalObjectId) check_method_of_extension(index);
    if (build_fills(index)) collations_prepare_index(info);
    IndexBuildResult *counts = build_index(table, index, info);
    if (info->ii_ExclusionOps && (statement_is(T_IndexStmt) || statement_is(T_AlterTableStmt)))
        conflicts_warn_of_scans(index);
    pgvector_limits_warn(index, build_fills(index) ? counts->index_tuples : table->rd_rel->reltuples);
    return counts;
}

static bool insert(Relation index, Datum *values, bool *nulls, ItemPointer ctid, Relation table, IndexUniqueCheck check,
                   bool is_unchanged, IndexInfo *info) {
    /* object_changes.c has stored the row under this key, and seen that it is unique. */
    if (object_ctid_is_stored(table, ctid)) return true;
    if (!table_is_stored(table)) {
        /* A relation's new storage number is drawn without a search, and its row then gets new entries. */
        if (RelationGetRelid(table) == RelationRelationId) oids_note_drawn();
        name_locks_take(table, index, values, ctid);
        return original(index)->aminsert(index, values, nulls, ctid, table, check, is_unchanged, info);
    }
    scratch_begin();
    bool is_alone = entry_insert(table, index, values, nulls, ctid_row(table, ctid), check);
    scratch_end();
    return is_alone;
}

static void end_inserts(Relation index, IndexInfo *info) {
    if (!index_is_stored(index)) original(index)->aminsertcleanup(index, info);
}

static IndexBulkDeleteResult *delete_many(IndexVacuumInfo *info, IndexBulkDeleteResult *result,
                                          IndexBulkDeleteCallback is_dead, void *state) {
    return index_is_stored(info->index) ? NULL : original(info->index)->ambulkdelete(info, result, is_dead, state);
}

static IndexBulkDeleteResult *clean_up(IndexVacuumInfo *info, IndexBulkDeleteResult *result) {
    return index_is_stored(info->index) ? NULL : original(info->index)->amvacuumcleanup(info, result);
}

static int tree_height(Relation index) { return index_is_stored(index) ? 0 : original(index)->amgettreeheight(index); }

/* Whether an index can return a column. For a stored index, planner.c decides that. */
static bool can_return(Relation index, int column) {
    return !index_is_stored(index) && original(index)->amcanreturn(index, column);
}

static IndexScanDesc begin_scan(Relation index, int key_count, int order_count) {
    if (!index_is_stored(index))
        return object_search_begin(original(index)->ambeginscan(index, key_count, order_count));
    IndexScanDesc scan = RelationGetIndexScan(index, key_count, order_count);
    /* PostgreSQL names the table only after this call. */
    Cursor *cursor = cursor_open(NULL);
    cursor->plan.keeping = KEEP_IDENTITY;
    scan->opaque = cursor;
    scan->xs_recheckorderby = false;
    if (order_count > 0) {
        scan->xs_orderbyvals = palloc0_array(Datum, order_count);
        scan->xs_orderbynulls = palloc0_array(bool, order_count);
    }
    return scan;
}

static void rescan(IndexScanDesc scan, ScanKey keys, int key_count, ScanKey orders, int order_count) {
    if (!reads_store(scan)) {
        /* With this snapshot PostgreSQL asks whether a new OID is in use, for an object or for a long value. */
        if (scan->xs_snapshot == SnapshotAny) oids_note_drawn();
        object_search_reset(scan);
        original(scan->indexRelation)->amrescan(scan, keys, key_count, orders, order_count);
        return;
    }
    if (keys && scan->numberOfKeys > 0) memmove(scan->keyData, keys, scan->numberOfKeys * sizeof(ScanKeyData));
    if (orders && order_count > 0) memmove(scan->orderByData, orders, order_count * sizeof(ScanKeyData));
    cursor_reset(scan->opaque);
}

/* ON CONFLICT and exclusion constraints search with a dirty snapshot, and one condition for each column. */
static void start_search_for_conflicts(IndexScanDesc scan) {
    Assert(scan->numberOfKeys == IndexRelationGetNumberOfKeyAttributes(scan->indexRelation));
    IndexValues wanted;
    for (int i = 0; i < scan->numberOfKeys; i++) {
        wanted.values[i] = scan->keyData[i].sk_argument;
        wanted.nulls[i] = scan->keyData[i].sk_flags & SK_ISNULL;
    }
    if (entries_skip_search(scan->opaque, scan->indexRelation)) return;
    upserts_lock_ahead(scan->heapRelation, scan->indexRelation, &wanted);
    entries_find_conflicts(scan->opaque, scan->indexRelation, wanted.values, wanted.nulls, scan->keyData);
    /* The lock has waited for other writers, so the executor need not. */
    scan->xs_snapshot->xmin = InvalidTransactionId;
    scan->xs_snapshot->xmax = InvalidTransactionId;
    scan->xs_snapshot->speculativeToken = 0;
}

static void count_search(IndexScanDesc scan) {
    pgstat_count_index_scan(scan->indexRelation);
    if (scan->instrument) scan->instrument->nsearches++;
}

static bool stands_on(PlanState *node, void *scan) {
    bool passes_rows =
        IsA(node, AppendState) || IsA(node, LimitState) || IsA(node, ResultState) || IsA(node, SubqueryScanState);
    return node == scan || (passes_rows && planstate_tree_walker(node, stands_on, scan));
}

/* WHERE CURRENT OF takes a ctid even from an index-only scan, and a ctid needs its row. */
static bool may_be_current(const Cursor *cursor) {
    return ActivePortal && ActivePortal->name[0] != '\0' && ActivePortal->queryDesc &&
           ActivePortal->queryDesc->planstate == cursor->plan.root && cursor->plan.root &&
           stands_on(cursor->plan.root, cursor->plan.node);
}

static void start_search_of_cells(IndexScanDesc scan, IndexLayout *layout) {
    ReadView view = view_of(scan->xs_snapshot);
    CellQuery *query = cell_query_of(layout, scan->keyData, scan->numberOfKeys);
    EntrySource *source = scan->numberOfOrderBys > 0 ? nearest_search_begin(query, scan->orderByData, view)
                                                     : cell_search_begin(query, view);
    cursor_start_source(scan->opaque, view, source);
    scan_plan_read_by_lock(scan->opaque);
}

static SharedScan *shared_scan_of(IndexScanDesc scan) {
    return (SharedScan *)((char *)scan->parallel_scan + scan->parallel_scan->ps_offset_am);
}

static Size size_of_parallel_scan(Relation index, int key_count, int order_count) { return shared_scan_bytes(); }

static void prepare_parallel_scan(void *shared) { shared_scan_init(shared); }

static void restart_parallel_scan(IndexScanDesc scan) { shared_scan_init(shared_scan_of(scan)); }

static void start_search(IndexScanDesc scan, ScanDirection direction) {
    Cursor *cursor = scan->opaque;
    IndexLayout *layout = layout_of_index(scan->indexRelation);
    MemoryContext caller = MemoryContextSwitchTo(cursor->search_memory);
    cursor->table = scan->heapRelation;
    if (scan->xs_snapshot->snapshot_type == SNAPSHOT_DIRTY) {
        start_search_for_conflicts(scan);
    } else if (layout->boxes) {
        start_search_of_cells(scan, layout);
    } else if (layout->format == FORMAT_LISTS) {
        vector_search_start(cursor, view_of(scan->xs_snapshot), scan);
        scan_plan_read_by_lock(cursor);
    } else {
        ReadView view = view_of(parallel_scan_prepare(cursor, scan, scan->xs_snapshot));
        layout = search_layout(layout, scan->keyData, scan->numberOfKeys);
        if (layout->may_lapse) lapse_check(scan->indexRelation, layout, view);
        Search search = search_for(layout, scan->keyData, scan->numberOfKeys);
        cursor_start(cursor, view, search, layout->has_entries);
        if (scan->parallel_scan) cursor_share(cursor, shared_scan_of(scan), true);
        cursor->skips_rows = scan->xs_want_itup && !may_be_current(cursor);
        look_ahead_for_search(cursor);
        append_scans_fetch(cursor);
        if (ScanDirectionIsForward(direction)) scan_plan_read_by_lock(cursor);
    }
    MemoryContextSwitchTo(caller);
    count_search(scan);
}

static void show_values(IndexScanDesc scan, Bytes key) {
    IndexFetch *fetch = (IndexFetch *)scan->xs_heapfetch;
    MemoryContextReset(fetch->values_memory);
    MemoryContext caller = MemoryContextSwitchTo(fetch->values_memory);
    IndexValues found;
    key_decode(((Cursor *)scan->opaque)->search.layout, key, found.values, found.nulls, scan->xs_hitupdesc->natts);
    scan->xs_hitup = heap_form_tuple(scan->xs_hitupdesc, found.values, found.nulls);
    MemoryContextSwitchTo(caller);
}

static bool next_values(IndexScanDesc scan, ScanDirection direction) {
    Cursor *cursor = scan->opaque;
    IndexFetch *fetch = (IndexFetch *)scan->xs_heapfetch;
    if (!fetch->values_memory) {
        fetch->values_memory = AllocSetContextCreate(cursor->memory, "OuroDB values", ALLOCSET_SMALL_SIZES);
        scan->xs_hitupdesc = RelationGetDescr(scan->indexRelation);
    }
    fetch->found = cursor_step(cursor, direction);
    if (!fetch->found) return false;
    if (!scan->xs_hitup || !cursor->plan.is_only_counted || !cursor->search.is_exact)
        show_values(scan, cursor->page[cursor->position - 1].key);
    if (cursor->skips_rows) ItemPointerSet(&scan->xs_heaptid, 0, FirstOffsetNumber);
    else cursor_ctid(cursor, &scan->xs_heaptid);
    scan->xs_recheck = !cursor->search.is_exact;
    return true;
}

static bool step_to_row(IndexScanDesc scan, ScanDirection direction) {
    Cursor *cursor = scan->opaque;
    /* The search for a duplicate has judged its one entry. */
    bool is_judged = scan->xs_snapshot->snapshot_type == SNAPSHOT_DIRTY && scan->indexRelation->rd_index->indisunique;
    IndexLayout *searched = cursor->search.layout;
    do {
        if (!cursor_step(cursor, direction)) return false;
    } while (cursor->row_space.data && !is_judged &&
             entry_is_skipped(cursor, searched ? searched : layout_of_index(scan->indexRelation)));
    return true;
}

static bool next_entry(IndexScanDesc scan, ScanDirection direction) {
    if (!reads_store(scan)) {
        if (object_search_is_stored(scan)) return object_search_step(scan, direction);
        return original(scan->indexRelation)->amgettuple(scan, direction);
    }
    /* The planner asks so for the ends of an index, and does without them. */
    if (scan->xs_snapshot->snapshot_type == SNAPSHOT_NON_VACUUMABLE) return false;
    Cursor *cursor = scan->opaque;
    if (!cursor->view.moment) start_search(scan, direction);
    if (scan->xs_want_itup) return next_values(scan, direction);
    IndexFetch *fetch = (IndexFetch *)scan->xs_heapfetch;
    /* A plan's search by the primary key lends its rows, as a scan of the table does. */
    TupleTableSlot *slot = cursor->plan.node && !cursor->row_space.data ? cursor->plan.node->ss_ScanTupleSlot : NULL;
    fetch->is_shown = slot && cursor_lend_next(cursor, direction, slot);
    if (!fetch->is_shown) {
        if (!step_to_row(scan, direction)) return false;
        fetch->is_shown = slot && cursor_lend(cursor, slot);
    }
    fetch->found = cursor->current;
    if (fetch->is_shown) scan->xs_heaptid = slot->tts_tid;
    else cursor_ctid(cursor, &scan->xs_heaptid);
    scan->xs_recheck = !cursor->search.is_exact;
    if (cursor->source && cursor->source->show) cursor->source->show(cursor->source, cursor->position - 1, scan);
    if (cursor->plan.locker && cursor_seeks_one_row(cursor))
        current_statement->sought_version = row_head(cursor->current->value).version;
    return true;
}

static int64 fill_bitmap(IndexScanDesc scan, TIDBitmap *bitmap) {
    if (!reads_store(scan)) return original(scan->indexRelation)->amgetbitmap(scan, bitmap);
    bitmap_scan_add(scan, bitmap);
    count_search(scan);
    return 0;
}

static void end_scan(IndexScanDesc scan) {
    object_search_reset(scan);
    if (reads_store(scan)) cursor_close(scan->opaque);
    else original(scan->indexRelation)->amendscan(scan);
}

/* PostgreSQL asks a handler for its callbacks without naming the index, so each callback chooses for itself. */
static Datum index_handler(PG_FUNCTION_ARGS) {
    Method *method = method_of(fcinfo->flinfo->fn_oid);
    IndexAmRoutine *routine = (IndexAmRoutine *)DatumGetPointer(method->handler(fcinfo));
    method->original = *routine;
    routine->ambuild = build;
    routine->aminsert = insert;
    routine->ambulkdelete = delete_many;
    routine->amvacuumcleanup = clean_up;
    routine->ambeginscan = begin_scan;
    routine->amrescan = rescan;
    routine->amendscan = end_scan;
    /* The callback that prepares a parallel scan isn't told its index, so only one kind of index can have such scans.
     * The planner makes none by itself, and planner.c adds those of stored indexes.
     */
    routine->amcanparallel = false;
    routine->amestimateparallelscan = size_of_parallel_scan;
    routine->aminitparallelscan = prepare_parallel_scan;
    routine->amparallelrescan = restart_parallel_scan;
    if (routine->aminsertcleanup) routine->aminsertcleanup = end_inserts;
    if (routine->amgetbitmap) routine->amgetbitmap = fill_bitmap;
    if (routine->amgettuple) routine->amgettuple = next_entry;
    if (routine->amcanreturn) routine->amcanreturn = can_return;
    if (routine->amgettreeheight) routine->amgettreeheight = tree_height;
    PG_RETURN_POINTER(routine);
}

Datum index_method_wrap(PGFunction handler, FunctionCallInfo fcinfo) {
    Method *method = find_method(fcinfo->flinfo->fn_oid);
    if (!method) {
        MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
        method = palloc0_object(Method);
        methods_of_extensions = lappend(methods_of_extensions, method);
        MemoryContextSwitchTo(caller);
    }
    method->oid = fcinfo->flinfo->fn_oid;
    method->handler = handler;
    return index_handler(fcinfo);
}

/* These functions would read the index's file. On a stored table they have nothing to do. */
static const struct {
    Oid oid;
    PGFunction original;
    Oid handler;
} chores[] = {
    {F_BRIN_SUMMARIZE_NEW_VALUES, brin_summarize_new_values, F_BRINHANDLER},
    {F_BRIN_SUMMARIZE_RANGE, brin_summarize_range, F_BRINHANDLER},
    {F_BRIN_DESUMMARIZE_RANGE, brin_desummarize_range, F_BRINHANDLER},
    {F_GIN_CLEAN_PENDING_LIST, gin_clean_pending_list, F_GINHANDLER},
};

static Datum do_chore(PG_FUNCTION_ARGS) {
    size_t chore = 0;
    while (chore < lengthof(chores) && chores[chore].oid != fcinfo->flinfo->fn_oid) chore++;
    if (chore == lengthof(chores)) refuse("an alias of this function", "Call the built-in function.");
    Relation index = relation_open(PG_GETARG_OID(0), AccessShareLock);
    bool is_idle = index->rd_amhandler == chores[chore].handler && index_is_stored(index);
    relation_close(index, AccessShareLock);
    bool has_bad_block = PG_NARGS() > 1 && (uint64)PG_GETARG_INT64(1) > InvalidBlockNumber;
    return is_idle && !has_bad_block ? Int64GetDatum(0) : chores[chore].original(fcinfo);
}

void index_method_init(void) {
    for (size_t i = 0; i < lengthof(methods); i++) builtin_replace(methods[i].oid, index_handler);
    for (size_t i = 0; i < lengthof(chores); i++) builtin_replace(chores[i].oid, do_chore);
}
