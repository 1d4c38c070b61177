/* Sorts the rows' keys across many requests, much as PostgreSQL's bitmap scan sorts its blocks.
 *
 * If an index's order is unrelated to its table's, each of a request's thousand rows lies in another block, and the
 * node decompresses that block for one row. Later requests need the same blocks again, which have left the node's cache
 * by then. So a scan collects many more entries, and fetches their rows in key order: neighbours then share a request,
 * a range and a block. The scan keeps all these rows, and still returns them in the index's order.
 */

#include "sorted_fetch.h"

#include "miscadmin.h"
#include "utils/memutils.h"

/* What a row needs beside its value: its entry, its key, and its places in several arrays. */
enum { ROW_OVERHEAD_BYTES = BOUND(320, 32) };

/* Rows that are in order at this distance share their requests anyway. */
enum { SAMPLE_DISTANCE = BOUND(BATCH_KEYS_MAX / 4, 1) };

static bool is_roughly_ordered(Rows rows) {
    bool rises = false;
    bool falls = false;
    for (int i = SAMPLE_DISTANCE; i < rows.count; i += SAMPLE_DISTANCE) {
        int order = bytes_compare(rows.rows[i - SAMPLE_DISTANCE].key, rows.rows[i].key);
        rises |= order < 0;
        falls |= order > 0;
    }
    return !rises || !falls;
}

int sorted_fetch_size(Rows last_page) {
    if (last_page.count < BATCH_KEYS_MAX || is_roughly_ordered(last_page)) return 0;
    Size bytes = 0;
    for (int i = 0; i < last_page.count; i++) bytes += ROW_OVERHEAD_BYTES + last_page.rows[i].value.length;
    Size fitting = SORTED_FETCH_BYTES / (bytes / last_page.count);
    return fitting > PAGE_ROWS_MAX ? fitting : 0;
}

static Size used_bytes(void) { return MemoryContextMemAllocated(CurrentMemoryContext, false); }

bool sorted_fetch_has_room(void) { return used_bytes() < SORTED_FETCH_MEMORY_BYTES_MAX / 2; }

static int compare_row_keys(const void *left, const void *right) {
    return bytes_compare((*(Row *const *)left)->key, (*(Row *const *)right)->key);
}

bool sorted_fetch(ReadView view, Rows rows) {
    Row **sorted = palloc_array(Row *, rows.count);
    for (int i = 0; i < rows.count; i++) sorted[i] = &rows.rows[i];
    qsort(sorted, rows.count, sizeof *sorted, compare_row_keys);
    Row *batch = palloc_array(Row, BATCH_KEYS_MAX);
    int done = 0;
    while (done < rows.count && used_bytes() < SORTED_FETCH_MEMORY_BYTES_MAX) {
        CHECK_FOR_INTERRUPTS();
        int count = Min(rows.count - done, BATCH_KEYS_MAX);
        for (int i = 0; i < count; i++) batch[i] = *sorted[done + i];
        count = transaction_get_some(view, batch, count);
        for (int i = 0; i < count; i++) sorted[done++]->value = batch[i].value;
    }
    return done == rows.count;
}
