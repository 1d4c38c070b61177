/* Merges the buckets of a spread space.
 *
 * A page reads the same span of each bucket, all in one request. It ends at the nearest bound that some bucket has
 * reached, since that bucket's next key may precede whatever the others have read beyond. These further pairs are read
 * again for the next page, so a scan needs no state but its span.
 */

#include "merges.h"

#include "../format/keys.h"

/* The hash gives each bucket about the same share of a page. With a few pairs more, the shortest is seldom too short. */
enum { SPARE_ROWS = 8 };

static int compare_pairs(const void *left, const void *right, void *is_backward) {
    int order = bytes_compare(((Pair *)left)->key, ((Pair *)right)->key);
    return *(bool *)is_backward ? -order : order;
}

static Span read_in_all(Span span, const Scanned *pages, bool is_backward) {
    for (int bucket = 0; bucket < BUCKET_COUNT; bucket++) {
        Bytes reached = bound_in_any_bucket(pages[bucket].reached, bucket);
        if (is_backward && bytes_compare(reached, span.first) > 0) span.first = reached;
        if (!is_backward && bytes_compare(reached, span.end) < 0) span.end = reached;
    }
    return span;
}

int merged_scan(ReadView view, Span *span, bool is_backward, int count_max, Pair **pairs) {
    Span spans[BUCKET_COUNT];
    for (int bucket = 0; bucket < BUCKET_COUNT; bucket++) spans[bucket] = span_in_bucket(*span, bucket);
    int rows_each = Min(count_max, count_max / BUCKET_COUNT + SPARE_ROWS);
    Scanned *pages = transaction_scan_each(view, spans, BUCKET_COUNT, is_backward, rows_each);
    Span read = read_in_all(*span, pages, is_backward);
    int count = 0;
    for (int bucket = 0; bucket < BUCKET_COUNT; bucket++) count += pages[bucket].count;
    Pair *page = *pairs = palloc_array(Pair, count);
    count = 0;
    for (int bucket = 0; bucket < BUCKET_COUNT; bucket++) {
        for (int i = 0; i < pages[bucket].count; i++) {
            Pair pair = {key_in_any_bucket(pages[bucket].pairs[i].key), pages[bucket].pairs[i].value};
            if (span_has(read, pair.key)) page[count++] = pair;
        }
    }
    qsort_arg(page, count, sizeof(Pair), compare_pairs, &is_backward);
    if (is_backward) span->end = count > count_max ? page[count_max - 1].key : read.first;
    else span->first = count > count_max ? page[count_max].key : read.end;
    return Min(count, count_max);
}
