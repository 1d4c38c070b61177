/* Decides when neighbours are worth a request.
 *
 * Each space has a *credit* of rows. A miss earns about a tenth of its own cost, and a read of neighbours earns much
 * more for each hole that it closes. A read takes all the credit. So these reads grow where misses lie close together,
 * and stay rare and short in a huge table.
 */

#include "neighbours.h"

#include "../base/cache.h"
#include "../base/shared_memory.h"

/* What a request costs, and what a missing request and a closed hole earn. */
enum { REQUEST_ROWS = NEIGHBOUR_ROWS / 8, MISS_ROWS = NEIGHBOUR_ROWS / 128, HOLE_ROWS = BOUND(64, 2) };

enum { CREDIT_MAX = 4 * NEIGHBOUR_ROWS, CREDITS = 4093, ROW_BYTES = 256 };

/* The credits of spaces. Several may share one, and backends may lose an update to each other. */
static int *credits;

void neighbours_init(void) { credits = shared_memory(CREDITS * sizeof *credits); }

static void earn(int *credit, int rows) { *credit = Min(*credit + rows, CREDIT_MAX); }

Size neighbours_fetch(Moment moment, Bytes key, int hole_count) {
    Assert(!moment_is_open(moment) && key.length >= SPACE_BYTES);
    int *credit = &credits[bytes_word(key, 0) % CREDITS];
    earn(credit, MISS_ROWS + hole_count);
    int rows_max = *credit;
    /* A large batch already asks for all that its statement needs, so the credit waits for a smaller miss. */
    if (rows_max < NEIGHBOUR_ROWS || hole_count > NEIGHBOUR_HOLES_MAX) return 0;
    earn(credit, -REQUEST_ROWS);
    Span span = cache_holes_near(moment, key);
    if (!span.first.data) return 0;
    earn(credit, -rows_max);
    Scanned found = gateway_try_scan(moment, span, 0, rows_max);
    if (!found.reached.data) return 0;
    Size bytes = 0;
    for (int i = 0; i < found.count; i++)
        bytes += sizeof(Pair) + found.pairs[i].key.length + found.pairs[i].value.length;
    /* The whole credit was taken before the scan; refund what it hasn't used. A scan that stopped before the span's end
     * may have spent its limit on deleted keys, which it doesn't return, so it is charged in full.
     */
    int rows = bytes_equal(found.reached, span.end) ? found.count : rows_max;
    earn(credit, rows_max - Max(rows, (int)bytes / ROW_BYTES));
    span.end = found.reached;
    earn(credit, HOLE_ROWS * cache_close_holes(moment, span, found.pairs, found.count));
    return bytes;
}
