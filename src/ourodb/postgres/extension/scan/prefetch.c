/* Reads and locks rows before a statement asks for them.
 *
 * A batch is a guess: a LIMIT or a join's condition may drop its rows, or the cache may not keep them. So a scan
 * fetches one only after a miss, and only once hits or further misses have paid for the last one.
 */

#include "prefetch.h"

#include "../transaction/cached_reads.h"
#include "../transaction/rewrites.h"
#include "skip_scans.h"

#include "lib/qunique.h"
#include "miscadmin.h"
#include "utils/memutils.h"

/* A request costs about as much as so many keys in one. */
enum { REQUEST_KEYS = 16 };

int pace_next(Pace *pace) {
    bool has_missed = pace->has_missed;
    pace->has_missed = false;
    pace->debt = Max(0, pace->debt - (has_missed ? REQUEST_KEYS : 1));
    pace->search_count++;
    if (!has_missed || pace->debt > 0) return 0;
    /* A batch is read in the order of its keys. If it exceeded a page, even its first searches might miss. */
    int64 fitting = PAGE_ROWS_MAX * 3 / 4 * pace->search_count / Max(pace->key_count, 1);
    return pace->searches = Min(Max(FIRST_PAGE_ROWS, Min(PAGE_GROWTH * pace->searches, fitting)), BATCH_KEYS_MAX);
}

/* A statement that holds row locks keeps others waiting. So after its first batch it goes straight to full ones, and a hit
 * counts as the request that it has saved. Its first wrong guess is forgiven, since it then turns to exact keys. If it
 * has used up a batch that the cache lacked, it fetches the next without waiting for a miss, which would cost as many
 * round trips as the batch.
 */
void pace_hurry(Pace *pace) {
    pace->searches = BATCH_KEYS_MAX;
    if (!pace->has_missed) {
        pace->debt = Max(0, pace->debt - REQUEST_KEYS);
    } else if (pace->debt > REQUEST_KEYS && !pace->has_guessed_wrong) {
        pace->has_guessed_wrong = true;
        pace->debt = 0;
    }
    if (pace->searches_left > 0 && --pace->searches_left == 0) pace->has_missed = true;
}

void batch_add(Batch *batch, Search search) {
    search = search_for_batch(search);
    if (!batch->spans) batch->spans = palloc_array(Span, BATCH_KEYS_MAX);
    for (int i = 0; i < search.count && batch->count < BATCH_KEYS_MAX; i++) {
        if (span_is_empty(search.spans[i])) continue;
        batch->spans[batch->count++] = span_copy(GetMemoryChunkContext(batch->spans), search.spans[i]);
        batch->has_wide_spans |= !search.is_of_points;
    }
}

void batch_add_prefix(Batch *batch, Bytes prefix, bool is_whole_key) {
    Search search = search_under(prefix);
    search.is_of_points = is_whole_key;
    batch_add(batch, search);
}

void rows_add(Rows *rows, Row row) {
    if (rows->count == 0) rows->rows = palloc_object(Row);
    else if ((rows->count & (rows->count - 1)) == 0) rows->rows = repalloc_array(rows->rows, Row, 2 * rows->count);
    rows->rows[rows->count++] = row;
}

int compare_first_keys(const void *left, const void *right) { return bytes_compare(*(Bytes *)left, *(Bytes *)right); }

int spans_join_overlaps(Span *spans, int count) {
    qsort(spans, count, sizeof(Span), compare_first_keys);
    Span *last = spans;
    for (int i = 1; i < count; i++) {
        if (bytes_compare(last->end, spans[i].first) <= 0) *++last = spans[i];
        else if (bytes_compare(last->end, spans[i].end) < 0) last->end = spans[i].end;
    }
    return last + 1 - spans;
}

bool prefetch_is_possible(Moment moment, Bytes key) {
    return cached_reads_serve(moment, key) && !space_is_private(buffer_space(key)) && !rewrites_is_later(key, moment);
}

static bool has_room(void) { return MemoryContextMemAllocated(CurrentMemoryContext, false) < PREFETCH_BYTES_MAX; }

/* Reads keys, and leaves out those without a value. */
static Rows get_values(Moment *moment, Rows keys) {
    int filled = 0;
    while (filled < keys.count && has_room())
        filled += cached_get_some(moment, keys.rows + filled, keys.count - filled);
    Rows found = {keys.rows, 0};
    for (int i = 0; i < filled; i++) {
        if (keys.rows[i].value.length > 0) found.rows[found.count++] = keys.rows[i];
    }
    return found;
}

/* Goes on after an answer or a read of the cache that was full, unless it gave nothing. */
static Rows scan_spans(Span *spans, int count, Moment *moment) {
    int count_max = Min(count * FIRST_PAGE_ROWS, PAGE_ROWS_MAX);
    Rows found = {0};
    do {
        Scanned scanned = cached_scan_spans(moment, spans, count, false, count_max - found.count);
        if (scanned.count == 0) break;
        for (int i = 0; i < scanned.count; i++) rows_add(&found, scanned.pairs[i]);
        for (; count > 0 && bytes_compare(spans->end, scanned.reached) <= 0; count--) spans++;
        if (count > 0 && bytes_compare(spans->first, scanned.reached) < 0) spans->first = scanned.reached;
    } while (count > 0 && found.count < count_max && has_room());
    return found;
}

static Rows read_spans(Batch batch, Moment *moment) {
    if (batch.has_wide_spans) return scan_spans(batch.spans, batch.count, moment);
    Rows keys = {palloc0_array(Row, batch.count), batch.count};
    for (int i = 0; i < batch.count; i++) keys.rows[i].key = batch.spans[i].first;
    return get_values(moment, keys);
}

Rows batch_fetch(Batch batch, Moment *moment, Pace *pace) {
    if (pace) pace->debt = batch.count > 0 ? batch.count : pace->searches;
    if (batch.count == 0 || !prefetch_is_possible(*moment, batch.spans->first)) return (Rows){0};
    if (batch.row_space.data && !prefetch_is_possible(*moment, batch.row_space)) return (Rows){0};
    cached_reads_renew_share();
    batch.count = spans_join_overlaps(batch.spans, batch.count);
    Rows found = read_spans(batch, moment);
    if (pace) pace->debt = Max(batch.count, found.count);
    if (!batch.row_space.data) return found;
    for (int i = 0; i < found.count; i++) found.rows[i] = row_of_entry(batch.row_space, found.rows[i]);
    return batch.skips_rows ? found : get_values(moment, found);
}

int spans_prefetch(Moment *moment, const Span *spans, int count) {
    if (count == 0 || !prefetch_is_possible(*moment, spans->first)) return count;
    count = Min(count, BATCH_KEYS_MAX);
    cached_reads_renew_share();
    scratch_begin();
    Span *rest = memcpy(palloc_array(Span, count), spans, count * sizeof(Span));
    int done = 0;
    while (done < count && has_room()) {
        Bytes reached = cached_scan_spans(moment, rest + done, count - done, false, PAGE_ROWS_MAX).reached;
        while (done < count && bytes_compare(rest[done].end, reached) <= 0) done++;
        if (done < count && span_has(rest[done], reached)) rest[done].first = reached;
    }
    scratch_end();
    return done;
}

int spans_prefetch_rows(Moment *moment, const Span *spans, int count, int64 rows_max) {
    if (count == 0 || !prefetch_is_possible(*moment, spans->first)) return -1;
    cached_reads_renew_share();
    MemoryContext caller = CurrentMemoryContext;
    Span *rest = memcpy(palloc_array(Span, count), spans, count * sizeof(Span));
    int done = 0;
    while (done < count && rows_max > 0) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Scanned page = cached_scan_spans(moment, rest + done, Min(count - done, BATCH_KEYS_MAX), false,
                                         Min(rows_max, PAGE_ROWS_MAX));
        while (done < count && bytes_compare(rest[done].end, page.reached) <= 0) done++;
        if (done < count && span_has(rest[done], page.reached)) rest[done].first = bytes_copy(caller, page.reached);
        rows_max -= Max(page.count, 1);
        scratch_end();
    }
    return done;
}

bool parts_prefetch(Moment *moment, const Span *spans, int part_count, int part_spans, int rows_max) {
    Size bytes = 0;
    for (int i = 0; i < part_count * part_spans; i++) bytes += spans[i].first.length + spans[i].end.length;
    if (bytes > PREFETCH_BYTES_MAX || !prefetch_is_possible(*moment, spans->first)) return false;
    moment_resolve(moment);
    cached_reads_renew_share();
    scratch_begin();
    bool is_whole = cached_fetch_parts(*moment, spans, part_count, part_spans, rows_max);
    scratch_end();
    return is_whole;
}

void rows_prefetch(Moment *moment, Rows rows) {
    if (rows.count <= BATCH_KEYS_MAX || !prefetch_is_possible(*moment, rows.rows->key)) return;
    moment_resolve(moment);
    cached_reads_renew_share();
    scratch_begin();
    Rows wanted = {0};
    Size bytes = 0;
    for (int i = 0; i < rows.count && wanted.count < BATCH_CLAIMS_MAX && bytes < PREFETCH_BYTES_MAX; i++) {
        Bytes key = rows.rows[i].key;
        if (item_write_seen(buffer_find(key), InvalidCommandId)) continue;
        rows_add(&wanted, (Row){.key = key});
        bytes += key.length;
    }
    if (wanted.count > BATCH_KEYS_MAX) {
        qsort(wanted.rows, wanted.count, sizeof(Row), compare_first_keys);
        cached_fetch_keys(*moment, wanted.rows, qunique(wanted.rows, wanted.count, sizeof(Row), compare_first_keys));
    }
    scratch_end();
}

static void add_named_rows(Rows *rows, const TableSearch *table, const Pair *entries, int count) {
    for (int i = 0; table->row_space.data && i < count; i++) {
        if (entries[i].value.data && skip_scan_finds(table->search.skip_scan, entries[i].key))
            rows_add(rows, row_of_entry(table->row_space, entries[i]));
    }
}

/* Reads a point for each element of `tables`, and adds the rows that its entries name. */
static void read_points_of_tables(List *tables, Rows points, Moment moment, Rows *named) {
    int filled = 0;
    while (filled < points.count && has_room())
        filled += cached_get_some(&moment, points.rows + filled, points.count - filled);
    for (int i = 0; i < filled; i++) add_named_rows(named, list_nth(tables, i), &points.rows[i], 1);
}

void table_searches_fetch(List *searches, Moment moment, bool is_backward, int rows_each) {
    Rows points = {0};
    Span *spans = palloc_array(Span, APPEND_SPANS_MAX);
    List *point_tables = NIL;
    List *span_tables = NIL;
    foreach_ptr(TableSearch, table, searches) {
        Search stored = search_for_batch(table->search);
        const Search *search = &stored;
        if (search->count == 0 || !prefetch_is_possible(moment, search->spans->first)) continue;
        if (table->row_space.data && !prefetch_is_possible(moment, table->row_space)) continue;
        for (int i = 0; i < search->count; i++) {
            if (search->is_of_points) {
                rows_add(&points, (Row){.key = search->spans[i].first});
                point_tables = lappend(point_tables, table);
            } else if (!span_is_empty(search->spans[i]) && list_length(span_tables) < APPEND_SPANS_MAX) {
                spans[list_length(span_tables)] = search->spans[i];
                span_tables = lappend(span_tables, table);
            }
        }
    }
    cached_reads_renew_share();
    Rows named = {0};
    read_points_of_tables(point_tables, points, moment, &named);
    Scanned *pages = cached_scan_each(moment, spans, list_length(span_tables), is_backward, rows_each);
    for (int i = 0; i < list_length(span_tables); i++)
        add_named_rows(&named, list_nth(span_tables, i), pages[i].pairs, pages[i].count);
    get_values(&moment, named);
}

bool rows_lock_if_free(Rows rows, LockTupleMode mode, int flags) {
    Row *wanted = palloc_array(Row, rows.count);
    int count = 0;
    for (int i = 0; i < rows.count; i++) {
        Bytes key = rows.rows[i].key;
        if (!space_is_private(buffer_space(key)) && !item_write_seen(buffer_find(key), InvalidCommandId))
            wanted[count++].key = key;
    }
    qsort(wanted, count, sizeof(Row), compare_first_keys);
    count = qunique(wanted, count, sizeof(Row), compare_first_keys);
    if (!transaction_lock_stored(wanted, count, mode, flags | FLAG_NO_WAIT)) return false;
    for (int i = 0; i < rows.count; i++) {
        Row *locked = bsearch(&rows.rows[i], wanted, count, sizeof(Row), compare_first_keys);
        rows.rows[i].value = locked ? locked->value : NO_BYTES;
    }
    return true;
}
