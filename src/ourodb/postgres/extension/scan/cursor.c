/* Reads the rows of a search, page by page.
 *
 * A page is one answer to a scan, or a batch of points. If it has only the keys of rows, further requests read the
 * rows, as many at a time as fit an answer. Pages grow while the plan asks for more. A cursor that turns round reads
 * again from its current key; its view gives the same rows.
 */

#include "cursor.h"

#include "../base/activity.h"
#include "../format/keys.h"
#include "../transaction/buffer.h"
#include "../transaction/cached_reads.h"
#include "../transaction/long_handles.h"
#include "read_ahead.h"
#include "skip_scans.h"
#include "sorted_fetch.h"

#include "access/htup_details.h"
#include "miscadmin.h"
#include "utils/memutils.h"

enum { PAGE_MEMORY_BYTES = 2 << 20, AHEAD_ROWS = 4, ALIGNED_BYTES_MAX = 1024 };

/* glibc would give each page's memory back to the system, and take it anew for the next. Once it has freed a large
 * block, it keeps up to twice that size. mallopt would stop it from adapting to still larger ones.
 */
void cursor_init(void) {
    void *volatile block = malloc(PAGE_MEMORY_BYTES);
    free(block);
}

Cursor *cursor_open(Relation table) {
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB cursor", ALLOCSET_SMALL_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    Cursor *cursor = palloc0_object(Cursor);
    cursor->table = table;
    cursor->memory = memory;
    cursor->search_memory = AllocSetContextCreate(memory, "OuroDB search", ALLOCSET_START_SMALL_SIZES);
    cursor->page_memory = AllocSetContextCreate(memory, "OuroDB page", ALLOCSET_START_SMALL_SIZES);
    cursor->rows_memory = AllocSetContextCreate(memory, "OuroDB rows", ALLOCSET_START_SMALL_SIZES);
    cursor->borrowed = borrowed_rows_create();
    MemoryContextSwitchTo(caller);
    return cursor;
}

static inline void close_runs(Cursor *cursor) {
    if (cursor->runs) runs_close(cursor->runs);
    cursor->runs = NULL;
}

void cursor_close(Cursor *cursor) {
    close_runs(cursor);
    MemoryContextDelete(cursor->memory);
}

static void drop_page(Cursor *cursor) {
    cursor->count = cursor->kept_from = cursor->fetched = cursor->position = cursor->judged = 0;
    cursor->cache_hits = 0;
    cursor->has_all_rows = false;
    MemoryContextReset(cursor->page_memory);
}

static void leave_row(Cursor *cursor) {
    cursor->current = NULL;
    cursor->is_provisional = false;
    cursor->lent = NULL;
    cursor->borrowed->count = 0;
}

void cursor_reset(Cursor *cursor) {
    close_runs(cursor);
    leave_row(cursor);
    drop_page(cursor);
    MemoryContextReset(cursor->search_memory);
    cursor->view.moment = NULL;
    cursor->source = NULL;
    cursor->share = NULL;
    cursor->direction = NoMovementScanDirection;
    cursor->unkept_pass = 0;
}

void cursor_start(Cursor *cursor, ReadView view, Search search, bool finds_entries) {
    Assert(view.moment && !cursor->current);
    cursor->view = view;
    cursor->search = search;
    cursor->found_count = 0;
    cursor->row_space = finds_entries ? relation_space(cursor->table) : NO_BYTES;
}

void cursor_share(Cursor *cursor, SharedScan *shared, bool is_ordered) {
    Assert(CurrentMemoryContext == cursor->search_memory);
    cursor->share = shared_scan_join(shared, &cursor->search, is_ordered);
}

/* The search has one empty span, in which the cursor stays until the source ends. */
void cursor_start_source(Cursor *cursor, ReadView view, EntrySource *source) {
    cursor_start(cursor, view, (Search){palloc0_object(Span), .count = 1}, true);
    cursor->source = source;
}

Cursor *cursor_over(Relation table, Bytes space) {
    Cursor *cursor = cursor_open(table);
    cursor->plan.expected_rows = PAGE_ROWS_MAX;
    cursor_start(cursor, view_newest(), search_under(space), false);
    return cursor;
}

void cursor_answer(Cursor *cursor, Row row) {
    Assert(cursor->search.count == 1 && cursor->count == 0);
    cursor->direction = ForwardScanDirection;
    cursor->span = cursor->search.count;
    cursor->page = cursor->rows = palloc_object(Row);
    cursor->rows[0] = row;
    cursor->count = cursor->fetched = 1;
    activity_count_rows(cursor->table, ROWS_READ, 1);
}

static bool has_span(const Cursor *cursor) { return cursor->span >= 0 && cursor->span < cursor->search.count; }

static void enter_span(Cursor *cursor, int span) {
    close_runs(cursor);
    cursor->span = span;
    if (has_span(cursor)) cursor->rest = cursor->search.spans[span];
}

static void open_runs(Cursor *cursor, Pair after) {
    cursor->runs = runs_open(cursor->search_memory, cursor->table, &cursor->search, cursor->view, cursor->rest,
                             ScanDirectionIsBackward(cursor->direction), after);
    cursor->rest = (Span){0};
}

int cursor_first_page_rows(const ScanPlan *plan) {
    double rows = Max(FIRST_PAGE_ROWS, 2 * plan->expected_rows);
    if (plan->limit && !plan->limit->noCount) rows = (double)plan->limit->count + plan->limit->offset;
    return Max(1, Min(rows, plan->is_merged ? FIRST_PAGE_ROWS : PAGE_ROWS_MAX));
}

/* Goes on from the current row, or else from the end of the search at which the direction begins. */
static void turn(Cursor *cursor, ScanDirection direction) {
    bool is_backward = ScanDirectionIsBackward(direction);
    cursor->direction = direction;
    cursor->unkept_pass = 0;
    cursor->page_rows = cursor->current ? FIRST_PAGE_ROWS : cursor_first_page_rows(&cursor->plan);
    if (cursor->current) {
        Bytes key = cursor->page[cursor->position - 1].key;
        int span = search_span_of(&cursor->search, key);
        Assert(span >= 0);
        if (cursor->search.is_spread) key = key_in_any_bucket(key);
        enter_span(cursor, cursor->search.is_of_points ? span + direction : span);
        if (cursor->search.sorting) open_runs(cursor, (Pair){key, cursor->page[cursor->position - 1].value});
        else if (is_backward) cursor->rest.end = key;
        else cursor->rest.first = bytes_join(key, (Bytes){"", 1});
    } else {
        enter_span(cursor, is_backward ? cursor->search.count - 1 : 0);
    }
    cursor->position = cursor->count;
}

/* Turns the search keys of a new page into stored ones. */
static void name_buckets(Cursor *cursor) {
    for (int i = 0; cursor->search.is_spread && i < cursor->count; i++)
        cursor->page[i].key = key_in_bucket(cursor->page[i].key);
}

static void take_points(Cursor *cursor) {
    drop_page(cursor);
    cursor->page = palloc_array(Pair, Min(cursor->page_rows, cursor->search.count));
    for (; cursor->count < cursor->page_rows && has_span(cursor); cursor->span += cursor->direction)
        cursor->page[cursor->count++] = (Pair){.key = cursor->search.spans[cursor->span].first};
    name_buckets(cursor);
    if (cursor->row_space.data) transaction_get(cursor->view, cursor->page, cursor->count);
}

Batch cursor_batch(const Cursor *cursor) {
    return (Batch){.row_space = cursor->row_space, .skips_rows = cursor->skips_rows};
}

static inline bool needs_handles(const Cursor *cursor, Bytes value) {
    return row_long_count(value) > 0 && !row_has_long_values_only_in(value, cursor->plan.unread_columns);
}

/* Builds also read other spaces, whose values are no rows. */
Rows cursor_expect(const Cursor *cursor, Rows rows) {
    if (rows.count == 0 || cursor->skips_rows || !relation_has_key(cursor->table, rows.rows->key)) return rows;
    for (const Row *row = rows.rows; row < rows.rows + rows.count; row++) {
        if (needs_handles(cursor, row->value)) handles_expect(cursor->table, *row, *cursor->view.moment);
    }
    return rows;
}

/* Prefetches the spans for a list of values in an index that isn't unique. */
static void prefetch_spans(Cursor *cursor) {
    bool is_backward = ScanDirectionIsBackward(cursor->direction);
    int left = is_backward ? cursor->span + 1 : cursor->search.count - cursor->span;
    int count = left > 1 && left < cursor->search.count ? pace_next(&cursor->pace) : 0;
    if (count == 0) return;
    count = Min(count, left);
    scratch_begin();
    Batch batch = cursor_batch(cursor);
    batch_add(&batch, (Search){cursor->search.spans + cursor->span - (is_backward ? count - 1 : 0), .count = count});
    cursor_expect(cursor, batch_fetch(batch, cursor->view.moment, &cursor->pace));
    scratch_end();
}

/* Whether the plan will take all rows behind the entries, and only reads them. Then a page may grow very large. */
static bool may_sort_fetches(const Cursor *cursor) {
    const ScanPlan *plan = &cursor->plan;
    return cursor->row_space.data && !cursor->skips_rows && plan->expected_rows > 0 && plan->keeping == KEEP_NONE;
}

static bool is_sorted_page(const Cursor *cursor) { return cursor->count > PAGE_ROWS_MAX && may_sort_fetches(cursor); }

/* Adds the span's next entries to the page, up to this count. */
static void extend_page(Cursor *cursor, int count_max) {
    bool is_backward = ScanDirectionIsBackward(cursor->direction);
    if (span_is_empty(cursor->rest) || cursor->count == 0 || cursor->count >= count_max) return;
    cursor->page = memcpy(palloc_array(Pair, count_max), cursor->page, cursor->count * sizeof(Pair));
    while (cursor->count < count_max && !span_is_empty(cursor->rest) && sorted_fetch_has_room()) {
        CHECK_FOR_INTERRUPTS();
        Pair *entries;
        int wanted = Min(count_max - cursor->count, PAGE_ROWS_MAX);
        int count = skip_scan_read(&cursor->search, cursor->view, &cursor->rest, is_backward, wanted, &entries);
        /* The transaction's own entries come on top of the wanted ones. */
        if (count > count_max - cursor->count) cursor->page = repalloc_array(cursor->page, Pair, cursor->count + count);
        for (int i = 0; i < count; i++) cursor->page[cursor->count++] = entries[i];
    }
}

static void scan_rest(Cursor *cursor) {
    /* A cursor that has just turned round may want a single row, so its pages have to grow again first. */
    bool has_grown = cursor->page_rows >= BATCH_KEYS_MAX;
    /* Sorting would only slow down a scan whose rows are in the cache. */
    bool sorts = has_grown && may_sort_fetches(cursor) && cursor->cache_hits < cursor->fetched * 3 / 4;
    int sorted_rows = sorts ? sorted_fetch_size((Rows){cursor->rows, cursor->fetched}) : 0;
    /* The rest may point into the page that goes. */
    MemoryContextReset(cursor->rows_memory);
    Span rest = span_copy(cursor->rows_memory, cursor->rest);
    drop_page(cursor);
    cursor->rest = span_copy(cursor->page_memory, rest);
    bool is_backward = ScanDirectionIsBackward(cursor->direction);
    if (!span_is_empty(cursor->rest))
        cursor->count =
            skip_scan_read(&cursor->search, cursor->view, &cursor->rest, is_backward, cursor->page_rows, &cursor->page);
    extend_page(cursor, sorted_rows);
    if (span_is_empty(cursor->rest)) enter_span(cursor, cursor->span + cursor->direction);
}

static void scan_share(Cursor *cursor) {
    Assert(ScanDirectionIsForward(cursor->direction));
    drop_page(cursor);
    if (!shared_scan_read(cursor->share, cursor->view, cursor->page_rows, &cursor->page, &cursor->count))
        enter_span(cursor, cursor->search.count);
}

/* A long run takes some steps before its first entry, and the page should not grow with these. */
static void scan_runs(Cursor *cursor) {
    if (!cursor->runs) open_runs(cursor, (Pair){0});
    do {
        drop_page(cursor);
        cursor->count = runs_read(cursor->runs, cursor->page_rows, &cursor->page);
    } while (cursor->count == 0 && !runs_have_ended(cursor->runs));
    if (runs_have_ended(cursor->runs)) enter_span(cursor, cursor->span + cursor->direction);
}

static void name_rows(Cursor *cursor) {
    cursor->rows = palloc_array(Row, cursor->count);
    cursor->has_own_rows = buffer_space(cursor->row_space);
    bool needs_keys = !cursor->skips_rows || cursor->has_own_rows;
    int count = 0;
    for (int i = 0; i < cursor->count; i++) {
        if (!cursor->page[i].value.data) continue;
        cursor->rows[count] =
            needs_keys ? row_of_entry(cursor->row_space, cursor->page[i]) : (Row){.value = cursor->page[i].key};
        cursor->page[count++] = cursor->page[i];
    }
    cursor->count = count;
}

static void read_source(Cursor *cursor) {
    Assert(ScanDirectionIsForward(cursor->direction));
    drop_page(cursor);
    Row *rows = NULL;
    cursor->count = cursor->source->read(cursor->source, cursor->page_rows, &cursor->page, &rows);
    cursor->page_rows = Min(PAGE_GROWTH * cursor->page_rows, PAGE_ROWS_MAX);
    if (cursor->count == 0) cursor->span++;
    name_rows(cursor);
    if (!rows) return;
    cursor->rows = cursor_expect(cursor, (Rows){rows, cursor->count}).rows;
    cursor->fetched = cursor->count;
}

/* Tells read_ahead.c of a plan's small read, given the cache's counts from before it. */
static void note_lookup(const Cursor *cursor, const Pair *pairs, int count, uint64 misses, uint64 hits) {
    if (!cursor->plan.node || count == 0 || count > FIRST_PAGE_ROWS) return;
    if (cache_counts.misses != misses) read_ahead_after_miss(*cursor->view.moment, pairs, count);
    else if (cache_counts.hits != hits) read_ahead_after_hit(pairs->key);
}

/* A span without any key counts as a lookup of its start, unless it lies in all buckets. */
static void note_first_page(const Cursor *cursor, Span span, uint64 misses, uint64 hits) {
    if (cursor->count > 0) note_lookup(cursor, cursor->page, cursor->count, misses, hits);
    else if (!cursor->search.is_spread) note_lookup(cursor, &(Pair){.key = span.first}, 1, misses, hits);
}

static void read_page(Cursor *cursor) {
    CHECK_FOR_INTERRUPTS();
    if (cursor->source) {
        read_source(cursor);
        return;
    }
    Span span = cursor->search.spans[cursor->span];
    bool begins_span = cursor->rest.first.data == span.first.data;
    if (!cursor->search.is_of_points && !cursor->search.is_spread && begins_span) prefetch_spans(cursor);
    uint64 misses = cache_counts.misses;
    uint64 hits = cache_counts.hits;
    if (cursor->search.is_of_points) take_points(cursor);
    else if (cursor->search.sorting) scan_runs(cursor);
    else if (cursor->share) scan_share(cursor);
    else scan_rest(cursor);
    if (!cursor->search.is_of_points) name_buckets(cursor);
    cursor->pace.has_missed |= cache_counts.misses != misses;
    if (cursor->search.is_of_points || (begins_span && !cursor->search.sorting && !cursor->share))
        note_first_page(cursor, span, misses, hits);
    pace_note(&cursor->pace, cursor->count);
    cursor->found_count += cursor->count;
    cursor->page_rows = Min(PAGE_GROWTH * cursor->page_rows, PAGE_ROWS_MAX);
    cursor->rows = cursor->page;
    if (cursor->row_space.data) name_rows(cursor);
}

static void fetch_rows(Cursor *cursor) {
    Assert(cursor->position == cursor->fetched && cursor->fetched < cursor->count);
    MemoryContextReset(cursor->rows_memory);
    MemoryContextSwitchTo(cursor->rows_memory);
    Row *rows = cursor->rows + cursor->fetched;
    int count = Min(cursor->count - cursor->fetched, BATCH_KEYS_MAX);
    uint64 misses = cache_counts.misses;
    uint64 hits = cache_counts.hits;
    if (cursor->fetched == 0 && is_sorted_page(cursor)) {
        /* These values must outlast the batch. */
        MemoryContextSwitchTo(cursor->page_memory);
        cursor->has_all_rows = sorted_fetch(cursor->view, (Rows){rows, cursor->count});
        MemoryContextSwitchTo(cursor->rows_memory);
    }
    if (cursor->row_space.data ? !cursor->skips_rows && !cursor->has_all_rows : cursor->search.is_of_points)
        count = transaction_get_some(cursor->view, rows, count);
    cursor->pace.has_missed |= cache_counts.misses != misses;
    cursor->cache_hits += cache_counts.hits - hits;
    if (cursor->count <= FIRST_PAGE_ROWS) note_lookup(cursor, rows, count, misses, hits);
    cursor->kept_from = cursor->fetched;
    cursor->fetched += count;
    activity_count_rows(cursor->table, ROWS_READ, count);
    cursor_expect(cursor, (Rows){rows, count});
    if (cursor->plan.lock_ahead) cursor->plan.lock_ahead(cursor, rows, count);
    MemoryContextSwitchTo(cursor->page_memory);
}

/* The actions of a rule share a moment, but each changes a row's newest version. So an entry of that moment can name a
 * row whose own version has other values, or is deleted.
 */
static bool is_outdated(const Cursor *cursor) {
    if (!cursor->has_own_rows || cursor->page == cursor->rows) return false;
    Write *row = item_write_seen(buffer_find(cursor->rows[cursor->position].key), cursor->view.command);
    if (row && row->value.length == 0) return true;
    Bytes entry = cursor->page[cursor->position].key;
    return row && row->has_own_entries && !space_is_private(buffer_space(entry)) &&
           !item_write_seen(buffer_find(entry), cursor->view.command);
}

static void skip_locked(Cursor *cursor) {
    int first = cursor->position;
    cursor->judged = first + cursor->plan.skip_locked(cursor, cursor->rows + first, cursor->fetched - first);
}

static pg_noinline const Row *find_next(Cursor *cursor, ScanDirection direction) {
    MemoryContext caller = MemoryContextSwitchTo(cursor->page_memory);
    if (direction != cursor->direction) turn(cursor, direction);
    leave_row(cursor);
    while (!cursor->current && (cursor->position < cursor->count || has_span(cursor))) {
        if (cursor->position == cursor->count) read_page(cursor);
        else if (cursor->position == cursor->fetched) fetch_rows(cursor);
        else if (cursor->rows[cursor->position].value.length == 0 || is_outdated(cursor)) cursor->position++;
        else if (cursor->plan.skip_locked && cursor->position >= cursor->judged) skip_locked(cursor);
        else cursor->current = &cursor->rows[cursor->position++];
    }
    /* A scan lives until its plan ends, and an Append may have a thousand that are done. */
    if (!cursor->current && is_sorted_page(cursor)) drop_page(cursor);
    MemoryContextSwitchTo(caller);
    return cursor->current;
}

static inline bool has_next_at_hand(const Cursor *cursor, ScanDirection direction) {
    return direction == cursor->direction && cursor->position < cursor->fetched && !cursor->has_own_rows &&
           !cursor->plan.skip_locked;
}

const Row *cursor_step(Cursor *cursor, ScanDirection direction) {
    Assert(cursor->view.moment && !ScanDirectionIsNoMovement(direction));
    if (cursor->is_provisional && !pipeline_defers_rows(&cursor->plan.pipeline))
        ctids_discard(pipeline_turn(&cursor->plan.pipeline), cursor->ctid_mark);
    if (!has_next_at_hand(cursor, direction) || cursor->rows[cursor->position].value.length == 0)
        return find_next(cursor, direction);
    leave_row(cursor);
    return cursor->current = &cursor->rows[cursor->position++];
}

int cursor_pass_rejected(Cursor *cursor, ScanDirection direction) {
    if (!has_next_at_hand(cursor, direction)) return 0;
    int count = prefilter_count_rejected(cursor->plan.prefilter, cursor->rows + cursor->position,
                                         cursor->fetched - cursor->position);
    cursor->position += count;
    InstrCountFiltered1(cursor->plan.node, count);
    return count;
}

Rows cursor_rows_ahead(const Cursor *cursor) {
    int first = cursor->current ? cursor->position - 1 : cursor->kept_from;
    return first < cursor->fetched ? (Rows){cursor->rows + first, cursor->fetched - first} : (Rows){0};
}

void cursor_ctid(Cursor *cursor, ItemPointer ctid) {
    Assert(cursor->current);
    if (cursor->plan.keeping == KEEP_NONE ||
        (cursor->plan.keeping == KEEP_IDENTITY &&
         ctid_goes_unkept(cursor->table, *cursor->current, cursor->plan.only_reads, &cursor->unkept_pass))) {
        borrowed_rows_set_one(cursor->borrowed, RelationGetRelid(cursor->table), cursor->current, ctid);
        return;
    }
    PipelineTurn turn = pipeline_turn(&cursor->plan.pipeline);
    /* Only a plan's scans are sure to show the store as of their moment. A row that was read by its lock has none. */
    Moment moment = *cursor->view.moment;
    bool has_moment =
        cursor->plan.node && !cursor->plan.is_only_read && !moment_is_open(moment) && moment != MOMENT_NEWEST;
    *ctid = ctid_keep_provisionally(cursor->table, *cursor->current, has_moment ? moment : MOMENT_NEW,
                                    cursor->plan.keeping, turn, &cursor->ctid_mark);
    cursor->is_provisional = turn.pipeline != NULL;
}

/* The cache aligns its rows, and the gateway doesn't. NULL: the value is too long for the cursor's copy, or
 * no tuple.
 */
static inline HeapTupleHeader tuple_to_lend(Cursor *cursor, Bytes value) {
    HeapTupleHeader header = row_header_in_place(value);
    int length = value.length - (int)sizeof(RowHead);
    if (header || length < (int)SizeofHeapTupleHeader || length > ALIGNED_BYTES_MAX) return header;
    if (!cursor->aligned) cursor->aligned = MemoryContextAlloc(cursor->memory, ALIGNED_BYTES_MAX);
    return memcpy(cursor->aligned, value.data + sizeof(RowHead), length);
}

bool cursor_lend(Cursor *cursor, TupleTableSlot *slot) {
    Bytes value = cursor->current->value;
    if (cursor->plan.keeping != KEEP_NONE || !TTS_IS_HEAPTUPLE(slot) || needs_handles(cursor, value)) return false;
    HeapTupleHeader header = cursor->lent = tuple_to_lend(cursor, value);
    if (!header) return false;
    HeapTuple tuple = &((HeapTupleTableSlot *)slot)->tupdata;
    cursor_ctid(cursor, &tuple->t_self);
    tuple->t_len = row_tuple(value).length;
    tuple->t_tableOid = RelationGetRelid(cursor->table);
    tuple->t_data = header;
    ExecStoreHeapTuple(tuple, slot, false);
    return true;
}

/* It changes only the fields of slot and tuple in which two rows differ. */
bool cursor_lend_next(Cursor *cursor, ScanDirection direction, TupleTableSlot *slot) {
    HeapTupleTableSlot *heap = (HeapTupleTableSlot *)slot;
    if (!has_next_at_hand(cursor, direction) || !cursor->lent || !TTS_IS_HEAPTUPLE(slot)) return false;
    if (heap->tuple != &heap->tupdata || heap->tupdata.t_data != cursor->lent) return false;
    const Row *row = &cursor->rows[cursor->position];
    HeapTupleHeader header = tuple_to_lend(cursor, row->value);
    if (!header || header->t_infomask & HEAP_HASEXTERNAL) return false;
    cursor->current = row;
    cursor->position++;
    /* A whole page has outgrown the processor's first cache. */
    if (cursor->position + AHEAD_ROWS < cursor->fetched)
        __builtin_prefetch(row[AHEAD_ROWS].value.data + sizeof(RowHead) + SizeofHeapTupleHeader);
    borrowed_rows_set_one(cursor->borrowed, slot->tts_tableOid, row, &slot->tts_tid);
    heap->tupdata.t_self = slot->tts_tid;
    heap->tupdata.t_len = row->value.length - sizeof(RowHead);
    heap->tupdata.t_data = cursor->lent = header;
    heap->off = slot->tts_nvalid = 0;
    return true;
}
