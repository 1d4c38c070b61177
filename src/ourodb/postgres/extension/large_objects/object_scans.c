/* Answers the scans of the two catalogs of large objects from the store.
 *
 * A catalog always has PostgreSQL's heap for its method. But every reader goes through that method's functions, and
 * those of the B-tree: queries, COPY, and PostgreSQL's own code, such as loread() and the checks of rights. So these
 * functions are wrapped, and each scan chooses between the store and the local heap as it reads its first row.
 *
 * Only MVCC snapshots read the store. VACUUM FULL, REINDEX and the migration take others, and see the local rows.
 */

#include "object_scans.h"

#include "../base/builtins.h"
#include "../base/servers.h"
#include "../transaction/transaction.h"
#include "migration.h"
#include "object_samples.h"
#include "object_tuples.h"

#include "access/heapam.h"
#include "access/tableam.h"
#include "access/valid.h"
#include "miscadmin.h"
#include "optimizer/plancat.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/index_selfuncs.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* The planner counts on so many bytes for a row, on at least so many rows, and on a few rows for each object. */
enum { ROW_BYTES = 64, PLANNED_ROWS_MIN = 10 * 1000, ROWS_OF_OBJECT = 4 };

typedef enum { PLACE_UNKNOWN, PLACE_LOCAL, PLACE_STORE } Place;

typedef struct {
    Place place;
    MemoryContext memory; /* It exists once the reader has started on the store. */
    MemoryContext batch_memory;
    ReadView view;
    Span *spans; /* Ascending. */
    int span_count;
    bool is_exact; /* The spans have only rows that meet the scan's keys. */

    bool is_backward;
    int span;      /* The span in which the next batch begins. */
    Bytes reached; /* What lies before this bound was fetched. NO_BYTES: nothing was. */
    Pair *batch;
    int count;
    int position;
    int wanted;
    const Pair *current;

    ObjectSample *sample; /* For TABLESAMPLE, which needs no spans. */
    HeapTuple tuple;      /* What next_tuple has returned last. */
} Reader;

typedef struct {
    IndexScanDescData base;
    Reader reader;
} ObjectSearch;

static TableAmRoutine heap; /* The functions that these wrap. */
static get_relation_info_hook_type next_relation_info;

/* The search that has just found a row. Its caller fetches that row from the table next. */
static IndexScanDesc finder;

/* The applier and a starting server write other servers' catalog rows, and have to find the local ones. */
static bool reads_store(Reader *reader, Snapshot snapshot) {
    if (reader->place == PLACE_UNKNOWN) {
        bool may_read = IsUnderPostmaster && !is_follower && snapshot && IsMVCCSnapshot(snapshot);
        reader->place = may_read && objects_are_stored_for(snapshot) ? PLACE_STORE : PLACE_LOCAL;
    }
    return reader->place == PLACE_STORE;
}

static void reset(Reader *reader) {
    if (reader->memory) MemoryContextDelete(reader->memory);
    *reader = (Reader){0};
}

/* Starts a reader in the memory of its scan, and switches to the reader's. Returns the caller's. */
static MemoryContext start(Reader *reader, void *scan, Snapshot snapshot) {
    reader->memory = AllocSetContextCreate(GetMemoryChunkContext(scan), "OuroDB objects", ALLOCSET_SMALL_SIZES);
    reader->batch_memory = AllocSetContextCreate(reader->memory, "OuroDB batch", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(reader->memory);
    reader->view = view_of(snapshot);
    reader->is_exact = true;
    return caller;
}

static Bytes key_after(Bytes key) { return bytes_join(key, (Bytes){"", 1}); }

/* Reads the next pairs of a span, and shrinks it. The cache keeps a single key that a scan would find a hole around. */
static void fetch_from(Reader *reader, Span *span) {
    if (bytes_equal(key_after(span->first), span->end)) {
        reader->batch = palloc_object(Pair);
        *reader->batch = (Pair){span->first, transaction_get_one(reader->view, span->first)};
        reader->count = reader->batch->value.data != NULL;
        *span = (Span){span->end, span->first};
        return;
    }
    /* PostgreSQL reads backward to find an object's last page. */
    int first = reader->is_backward ? 1 : FIRST_OBJECT_PAGES;
    reader->wanted = reader->wanted ? Min(reader->wanted * PAGE_GROWTH, BATCH_KEYS_MAX) : first;
    reader->count = transaction_scan(reader->view, span, reader->is_backward, reader->wanted, &reader->batch);
}

/* Replaces the batch by the next, which may be empty. False: the spans are finished. */
static bool fetch(Reader *reader) {
    CHECK_FOR_INTERRUPTS();
    MemoryContextReset(reader->batch_memory);
    reader->count = reader->position = 0;
    for (; 0 <= reader->span && reader->span < reader->span_count; reader->span += reader->is_backward ? -1 : 1) {
        Span rest = reader->spans[reader->span];
        Bytes *near = reader->is_backward ? &rest.end : &rest.first, former = reader->reached;
        if (former.data && (bytes_compare(former, *near) < 0) == reader->is_backward) *near = former;
        if (span_is_empty(rest)) continue;
        MemoryContext caller = MemoryContextSwitchTo(reader->batch_memory);
        rest = span_copy(reader->batch_memory, rest);
        fetch_from(reader, &rest);
        MemoryContextSwitchTo(caller);
        reader->reached = bytes_copy(reader->memory, *near);
        if (former.data) pfree((char *)former.data);
        return true;
    }
    return false;
}

/* A cursor that turns around goes on beside its current row. One that has passed the last row has none. */
static void turn(Reader *reader) {
    reader->is_backward = !reader->is_backward;
    Bytes key = reader->current ? reader->current->key : NO_BYTES;
    reader->reached = bytes_copy(reader->memory, key.data && !reader->is_backward ? key_after(key) : key);
    reader->span = reader->is_backward ? reader->span_count - 1 : 0;
    reader->count = reader->position = reader->wanted = 0;
}

static bool step(Reader *reader, ScanDirection direction) {
    if (ScanDirectionIsBackward(direction) != reader->is_backward) turn(reader);
    reader->current = NULL;
    while (reader->position == reader->count) {
        if (!fetch(reader)) return false;
    }
    reader->current = &reader->batch[reader->position++];
    return true;
}

static Reader *reader_of_search(IndexScanDesc scan) {
    Oid index = RelationGetRelid(scan->indexRelation);
    bool is_ours = index == LargeObjectLOidPNIndexId || index == LargeObjectMetadataOidIndexId;
    return is_ours ? &((ObjectSearch *)scan)->reader : NULL;
}

IndexScanDesc object_search_begin(IndexScanDesc scan) {
    return reader_of_search(scan) ? repalloc0(scan, sizeof *scan, sizeof(ObjectSearch)) : scan;
}

void object_search_reset(IndexScanDesc scan) {
    Reader *reader = reader_of_search(scan);
    if (reader) reset(reader);
}

bool object_search_is_stored(IndexScanDesc scan) {
    Reader *reader = reader_of_search(scan);
    return reader && reads_store(reader, scan->xs_snapshot);
}

/* The numbers that a column's conditions allow. */
typedef struct {
    int64 least;
    int64 greatest;
} Bounds;

static void narrow(Bounds *bounds, StrategyNumber strategy, int64 number) {
    if (strategy <= BTEqualStrategyNumber)
        bounds->greatest = Min(bounds->greatest, number - (strategy == BTLessStrategyNumber));
    if (strategy >= BTEqualStrategyNumber)
        bounds->least = Max(bounds->least, number + (strategy == BTGreaterStrategyNumber));
}

static List *oids_in(Datum array) {
    Datum *values;
    bool *nulls;
    int count;
    deconstruct_array_builtin(DatumGetArrayTypeP(array), OIDOID, &values, &nulls, &count);
    List *oids = NIL;
    for (int i = 0; i < count; i++) {
        if (!nulls[i]) oids = lappend_oid(oids, DatumGetObjectId(values[i]));
    }
    list_sort(oids, list_oid_cmp);
    list_deduplicate_oid(oids);
    return oids;
}

static void add_span(Reader *reader, Oid catalog, Bounds objects, Bounds pages) {
    if (objects.least > objects.greatest || pages.least > pages.greatest) return;
    reader->spans[reader->span_count++] =
        catalog == LargeObjectRelationId ? (Span){object_page_key(objects.least, pages.least),
                                                  key_after(object_page_key(objects.greatest, pages.greatest))}
                                         : (Span){object_key(objects.least), key_after(object_key(objects.greatest))};
}

/* Turns a scan's keys into spans. The executor tests the rows again if a key is left over. */
static void start_search(Reader *reader, IndexScanDesc scan) {
    MemoryContext caller = start(reader, scan, scan->xs_snapshot);
    Bounds objects = {0, OID_MAX}, pages = {0, PG_INT32_MAX};
    List *listed = NIL;
    bool has_list = false, has_page_key = false;
    for (ScanKey key = scan->keyData; key < scan->keyData + scan->numberOfKeys; key++) {
        bool is_first = key->sk_attno == 1, is_plain = !(key->sk_flags & (SK_SEARCHARRAY | SK_ROW_HEADER));
        has_page_key |= !is_first;
        if (key->sk_flags & SK_SEARCHNOTNULL) continue;
        if (key->sk_flags & SK_ISNULL) {
            objects.greatest = -1;
        } else if (is_plain && is_first) {
            narrow(&objects, key->sk_strategy, DatumGetObjectId(key->sk_argument));
        } else if (is_plain && (key->sk_subtype == INT4OID || !OidIsValid(key->sk_subtype))) {
            narrow(&pages, key->sk_strategy, DatumGetInt32(key->sk_argument));
        } else if (key->sk_flags & SK_SEARCHARRAY && is_first && key->sk_strategy == BTEqualStrategyNumber &&
                   !has_list) {
            listed = oids_in(key->sk_argument);
            has_list = true;
        } else {
            reader->is_exact = false;
        }
    }
    Oid catalog = RelationGetRelid(scan->heapRelation);
    reader->spans = palloc_array(Span, list_length(listed) + 1);
    foreach_oid(oid, listed)
        add_span(reader, catalog, (Bounds){Max(oid, objects.least), Min(oid, objects.greatest)}, pages);
    if (!has_list) add_span(reader, catalog, objects, pages);
    /* A query that needs no column may get an index-only scan, which demands an entry and never reads it. */
    if (scan->xs_want_itup)
        scan->xs_itup = index_form_tuple(RelationGetDescr(scan->indexRelation), (Datum[]){0, 0}, (bool[]){true, true});
    if (has_page_key && !has_list && objects.least != objects.greatest) reader->is_exact = false;
    MemoryContextSwitchTo(caller);
}

bool object_search_step(IndexScanDesc scan, ScanDirection direction) {
    Reader *reader = &((ObjectSearch *)scan)->reader;
    if (!reader->memory) start_search(reader, scan);
    if (!step(reader, direction)) return false;
    scan->xs_heaptid = object_ctid_of(RelationGetRelid(scan->heapRelation), reader->current->key);
    scan->xs_recheck = !reader->is_exact;
    finder = scan;
    return true;
}

static bool fetch_found(IndexFetchTableData *fetch, ItemPointer ctid, Snapshot snapshot, TupleTableSlot *slot,
                        bool *has_more, bool *is_dead) {
    if (!object_ctid_is_stored(fetch->rel, ctid))
        return heap.index_fetch_tuple(fetch, ctid, snapshot, slot, has_more, is_dead);
    Assert(finder->xs_heapfetch == fetch);
    *has_more = false;
    object_tuple_show(fetch->rel, *((ObjectSearch *)finder)->reader.current, slot);
    return true;
}

/* The heap keeps pointers to its scan, which therefore can't grow. But only bitmap and TID scans use this field. */
static Reader **reader_of_scan(TableScanDesc scan) {
    StaticAssertStmt(sizeof scan->st >= sizeof(Reader *), "the field holds a pointer");
    bool is_ours = is_large_object_catalog(RelationGetRelid(scan->rs_rd)) &&
                   scan->rs_flags & (SO_TYPE_SEQSCAN | SO_TYPE_SAMPLESCAN);
    return is_ours ? (Reader **)&scan->st : NULL;
}

static TableScanDesc begin_scan(Relation table, Snapshot snapshot, int key_count, ScanKey keys,
                                ParallelTableScanDesc parallel, uint32 flags) {
    TableScanDesc scan = heap.scan_begin(table, snapshot, key_count, keys, parallel, flags);
    Reader **reader = reader_of_scan(scan);
    if (reader) *reader = palloc0_object(Reader);
    return scan;
}

static void rescan(TableScanDesc scan, ScanKey keys, bool sets_options, bool has_strategy, bool syncs, bool by_page) {
    Reader **reader = reader_of_scan(scan);
    if (reader) reset(*reader);
    heap.scan_rescan(scan, keys, sets_options, has_strategy, syncs, by_page);
}

static void end_scan(TableScanDesc scan) {
    Reader **reader = reader_of_scan(scan);
    if (reader) {
        reset(*reader);
        pfree(*reader);
    }
    heap.scan_end(scan);
}

static pg_noinline bool next_stored_row(Reader *reader, TableScanDesc scan, ScanDirection direction,
                                        TupleTableSlot *slot) {
    if (!reader->memory) {
        MemoryContext caller = start(reader, scan, scan->rs_snapshot);
        reader->spans = palloc_object(Span);
        reader->spans[reader->span_count++] = span_under(space_of(MyDatabaseId, RelationGetRelid(scan->rs_rd)));
        MemoryContextSwitchTo(caller);
    }
    while (step(reader, direction)) {
        object_tuple_show(scan->rs_rd, *reader->current, slot);
        /* Only C code has keys, such as PostgreSQL's own under ignore_system_indexes. */
        if (scan->rs_nkeys == 0) return true;
        HeapTuple row = ((HeapTupleTableSlot *)slot)->tuple;
        if (HeapKeyTest(row, RelationGetDescr(scan->rs_rd), scan->rs_nkeys, scan->rs_key)) return true;
    }
    ExecClearTuple(slot);
    return false;
}

static bool next_row(TableScanDesc scan, ScanDirection direction, TupleTableSlot *slot) {
    Reader **reader = reader_of_scan(scan);
    if (reader && reads_store(*reader, scan->rs_snapshot)) return next_stored_row(*reader, scan, direction, slot);
    return heap.scan_getnextslot(scan, direction, slot);
}

/* An extension's heap_getnext() would pass the table's method, and find the local heap empty. */
static HeapTuple next_tuple(TableScanDesc scan, ScanDirection direction) {
    Reader **place = reader_of_scan(scan);
    if (!place || !reads_store(*place, scan->rs_snapshot)) return heap_getnext(scan, direction);
    Reader *reader = *place;
    TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(scan->rs_rd), &TTSOpsHeapTuple);
    bool is_found = next_stored_row(reader, scan, direction, slot);
    MemoryContext caller = MemoryContextSwitchTo(reader->memory);
    if (reader->tuple) heap_freetuple(reader->tuple);
    reader->tuple = is_found ? ExecCopySlotHeapTuple(slot) : NULL;
    MemoryContextSwitchTo(caller);
    ExecDropSingleTupleTableSlot(slot);
    return reader->tuple;
}

void object_scans_list_imports(void (*add)(const char *symbol, pg_funcptr_t replacement)) {
    add("heap_beginscan", (pg_funcptr_t)begin_scan);
    add("heap_rescan", (pg_funcptr_t)rescan);
    add("heap_endscan", (pg_funcptr_t)end_scan);
    add("heap_getnextslot", (pg_funcptr_t)next_row);
    add("heap_getnext", (pg_funcptr_t)next_tuple);
}

static bool next_sampled_block(TableScanDesc scan, SampleScanState *node) {
    Reader **place = reader_of_scan(scan);
    if (!place || !reads_store(*place, scan->rs_snapshot)) return heap.scan_sample_next_block(scan, node);
    Reader *reader = *place;
    if (!reader->memory) {
        MemoryContext caller = start(reader, scan, scan->rs_snapshot);
        reader->sample = object_sample_begin(scan->rs_rd, reader->view);
        MemoryContextSwitchTo(caller);
    }
    return object_sample_next_block(reader->sample, node);
}

static bool next_sampled_row(TableScanDesc scan, SampleScanState *node, TupleTableSlot *slot) {
    Reader **reader = reader_of_scan(scan);
    if (reader && (*reader)->sample) return object_sample_next_row((*reader)->sample, node, slot);
    return heap.scan_sample_next_tuple(scan, node, slot);
}

/* There are no statistics. The rows lie in the index's order, so a search by objects never costs more than a scan. */
static void estimate_search(PlannerInfo *root, IndexPath *path, double loops, Cost *startup, Cost *total,
                            Selectivity *selectivity, double *correlation, double *pages) {
    btcostestimate(root, path, loops, startup, total, selectivity, correlation, pages);
    *correlation = 1;
    if (path->indexclauses && linitial_node(IndexClause, path->indexclauses)->indexcol == 0) {
        *selectivity = Min(*selectivity, ROWS_OF_OBJECT / path->indexinfo->rel->tuples);
        *total = *startup;
    }
}

/* Leaves the planner plain scans and index scans. A plan may outlast the migration, so this also holds before that. */
static void on_relation_info(PlannerInfo *root, Oid oid, bool is_parent, RelOptInfo *relation) {
    if (next_relation_info) next_relation_info(root, oid, is_parent, relation);
    if (!is_large_object_catalog(oid) || !IsUnderPostmaster) return;
    relation->tuples = Max(gateway_size(CONNECTION_SIDE, space_of(MyDatabaseId, oid), 1) / ROW_BYTES, PLANNED_ROWS_MIN);
    relation->pages = Min(relation->tuples * ROW_BYTES / BLCKSZ, PG_INT32_MAX);
    relation->allvisfrac = 0;
    relation->rel_parallel_workers = 0;
    relation->amflags &= ~AMFLAG_HAS_TID_RANGE;
    foreach_node(IndexOptInfo, index, relation->indexlist) {
        index->amhasgetbitmap = index->amcanmarkpos = false;
        memset(index->canreturn, false, index->ncolumns * sizeof(bool));
        index->amcostestimate = estimate_search;
    }
}

void object_scans_init(void) {
    const TableAmRoutine *method = GetHeapamTableAmRoutine();
    heap = *method;
    builtin_replace_entry(&method->scan_begin, (pg_funcptr_t)begin_scan);
    builtin_replace_entry(&method->scan_rescan, (pg_funcptr_t)rescan);
    builtin_replace_entry(&method->scan_end, (pg_funcptr_t)end_scan);
    builtin_replace_entry(&method->scan_getnextslot, (pg_funcptr_t)next_row);
    builtin_replace_entry(&method->scan_sample_next_block, (pg_funcptr_t)next_sampled_block);
    builtin_replace_entry(&method->scan_sample_next_tuple, (pg_funcptr_t)next_sampled_row);
    builtin_replace_entry(&method->index_fetch_tuple, (pg_funcptr_t)fetch_found);
    next_relation_info = get_relation_info_hook;
    get_relation_info_hook = on_relation_info;
}
