/* Skip scans: searches of an index on (region, customer) for one customer in any region.
 *
 * The keys of one region form a *group*. A page that ends before the customer is followed by a seek to the customer,
 * and one that ends after it by a seek to the next group. So a group takes about two requests, whatever its size. Where
 * a page spans several groups, seeks gain nothing, and the pages grow as in any scan.
 *
 * No key that a seek passes can meet the conditions, so a serializable transaction has not read it.
 */

#include "skip_scans.h"

#include "../format/keys.h"
#include "merges.h"

/* The first column in which a key fails the conditions. */
typedef struct {
    const Search *column; /* NULL if there is none. */
    Bytes group;          /* The key up to that column. */
    int next_span;        /* The first of the column's spans after the key's value, or their count. */
} Mismatch;

static int count_spans_before(const Search *column, Bytes value) {
    int count = 0;
    for (int end = column->count; count < end;) {
        int middle = (count + end) / 2;
        if (bytes_compare(column->spans[middle].end, value) <= 0) count = middle + 1;
        else end = middle;
    }
    return count;
}

static Mismatch find_mismatch(const SkipScan *scan, Bytes key) {
    for (int i = 0; i < scan->column_count; i++) {
        const Search *column = &scan->columns[i];
        Bytes group = key_through_value(scan->layout, key, scan->first_position + i - 1);
        Bytes value = bytes_from(key, group.length);
        int next = count_spans_before(column, value);
        if (next == column->count || bytes_compare(value, column->spans[next].first) < 0)
            return (Mismatch){column, group, next};
    }
    return (Mismatch){0};
}

bool skip_scan_finds(const SkipScan *scan, Bytes key) { return !scan || !find_mismatch(scan, key).column; }

/* Returns the keys around a mismatch that fail for the same reason. */
static Span gap_around(Mismatch mismatch) {
    Span gap = span_under(mismatch.group);
    int next = mismatch.next_span;
    if (next > 0) gap.first = bytes_join(mismatch.group, mismatch.column->spans[next - 1].end);
    if (next < mismatch.column->count) gap.end = bytes_join(mismatch.group, mismatch.column->spans[next].first);
    return gap;
}

/* Moves the span past the gap in which a page ends. Returns whether the page lies in that gap's group. */
static bool seek(const SkipScan *scan, const Pair *page, int count, Span *span, bool is_backward) {
    Mismatch last = find_mismatch(scan, page[count - 1].key);
    if (!last.column) return false;
    Span gap = gap_around(last);
    if (is_backward && bytes_compare(gap.first, span->end) < 0) span->end = gap.first;
    if (!is_backward && bytes_compare(gap.end, span->first) > 0) span->first = gap.end;
    return span_has(span_under(last.group), page->key);
}

int skip_scan_read(const Search *search, ReadView view, Span *span, bool is_backward, int count_max, Pair **pairs) {
    int (*read)(ReadView, Span *, bool, int, Pair **) = search->is_spread ? merged_scan : transaction_scan;
    SkipScan *scan = search->skip_scan;
    if (!scan) return read(view, span, is_backward, count_max, pairs);
    int page_rows = scan->page_rows > 0 ? scan->page_rows : count_max;
    int count = read(view, span, is_backward, page_rows, pairs);
    Pair *page = *pairs;
    if (count > 0 && seek(scan, page, count, span, is_backward))
        scan->page_rows = ++scan->seek_count % SKIP_PROBE_SEEKS == 0 ? PAGE_ROWS_MAX : FIRST_PAGE_ROWS;
    else scan->page_rows = Min(PAGE_GROWTH * page_rows, PAGE_ROWS_MAX);
    int found = 0;
    for (int i = 0; i < count; i++) {
        if (!skip_scan_finds(scan, page[i].key)) continue;
        if (found == count_max) {
            /* The reader would fetch a row for each further key. */
            if (is_backward) span->end = page[found - 1].key;
            else span->first = page[i].key;
            scan->page_rows = 0;
            break;
        }
        page[found++] = page[i];
    }
    return found;
}
