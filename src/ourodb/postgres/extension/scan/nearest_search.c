/* A best-first search (Hjaltason and Samet, "Distance browsing in spatial databases", 1999).
 *
 * One queue holds cells and entries by their least distance. An entry at its front is the next result. A cell at its
 * front is halved until it should hold about a page, and is then read. No stored tree says at which depth that is. So
 * the first guess comes from the neighbours of the nearest cell in key order, and each read corrects it.
 */

#include "nearest_search.h"

#include <float.h>
#include <math.h>

#include "../format/index_entries.h"

#include "access/relscan.h"
#include "lib/pairingheap.h"
#include "miscadmin.h"
#include "utils/float.h"
#include "utils/memutils.h"

/* The executor returns a row only once it has seen a box that is further away. */
enum { SPARE_ROWS = 2, UNKNOWN_DEPTH = -1 };

typedef struct {
    Bytes prefix;
    int level;
    int page_depth; /* The depth of the cells that should hold about a page. */
} CellGroup;

/* An entry, or the entries of a cell from a key on. */
typedef struct {
    pairingheap_node node;
    double distance;  /* NaN stands for null, and comes last. */
    CellGroup *group; /* NULL for an entry. */
    Cell cell;
    Pair pair; /* Its bytes follow the structure. */
} Queued;

typedef struct {
    EntrySource source;
    const CellQuery *query;
    ScanKey order;
    ReadView view;
    MemoryContext memory;
    pairingheap *queue; /* NULL before the first read. */
    double *distances;  /* For each entry of the last page. */
} NearestSearch;

/* The heap gives its greatest first. Among equals, entries come before cells. */
static int compare_queued(const pairingheap_node *left, const pairingheap_node *right, void *argument) {
    const Queued *one = (const Queued *)left;
    const Queued *other = (const Queued *)right;
    int order = float8_cmp_internal(other->distance, one->distance);
    return order ? order : (other->group != NULL) - (one->group != NULL);
}

static void enqueue(NearestSearch *search, const Queued *item) {
    Pair pair = item->pair;
    Queued *copy = MemoryContextAlloc(search->memory, sizeof(Queued) + pair.key.length + pair.value.length);
    char *bytes = (char *)(copy + 1);
    *copy = *item;
    copy->pair.key.data = memcpy(bytes, pair.key.data, pair.key.length);
    if (pair.value.data) copy->pair.value.data = memcpy(bytes + pair.key.length, pair.value.data, pair.value.length);
    pairingheap_add(search->queue, &copy->node);
}

/* Without a box, a value may be anywhere. For an empty geometry, PostGIS's distances are null or FLT_MAX. */
static double distance_of(const NearestSearch *search, int level, const Box *box) {
    if (level == LEVEL_NULL || search->order->sk_flags & SK_ISNULL) return NAN;
    if (level == LEVEL_EMPTY) return FLT_MAX;
    return level == LEVEL_OUTSIDE || !box ? -INFINITY
                                          : box_least_distance(search->query->layout->boxes, box, search->order);
}

static void enqueue_entries(NearestSearch *search, const Pair *entries, int count) {
    const IndexLayout *layout = search->query->layout;
    for (int i = 0; i < count; i++) {
        if (!cell_query_admits_entry(search->query, entries[i])) continue;
        Box box = cells_box_of(layout, entries[i]);
        double distance = distance_of(search, cells_level_of(cells_group_of(layout, entries[i].key)), &box);
        Pair entry = {entries[i].key, entry_without_payload(layout, entries[i].value)};
        enqueue(search, &(Queued){.distance = distance, .pair = entry});
    }
}

static void enqueue_groups(NearestSearch *search) {
    MemoryContext caller = MemoryContextSwitchTo(search->memory);
    search->queue = pairingheap_allocate(compare_queued, NULL);
    MemoryContextSwitchTo(caller);
    for (GroupScan scan = {search->query->span, GROUP_HEAD_ROWS}; !span_is_empty(scan.rest);) {
        CHECK_FOR_INTERRUPTS();
        Pair *entries;
        int count = transaction_scan(search->view, &scan.rest, false, scan.page_rows, &entries);
        GroupRest rest = cell_query_skip_group(search->query, &scan, entries, count);
        enqueue_entries(search, entries, count);
        if (!rest.group.data || span_is_empty(rest.span)) continue;
        CellGroup *group = MemoryContextAlloc(search->memory, sizeof(CellGroup));
        *group = (CellGroup){bytes_copy(search->memory, rest.group), cells_level_of(rest.group), UNKNOWN_DEPTH};
        enqueue(search, &(Queued){.distance = distance_of(search, group->level, NULL),
                                  .group = group,
                                  .pair.key = rest.span.first});
    }
}

/* Returns a half of a cell. It has no group if nothing in it can match. */
static Queued half_of(const NearestSearch *search, const Queued *whole, bool is_upper) {
    const BoxColumn *column = search->query->layout->boxes;
    Queued half = *whole;
    half.cell = cell_half(column, &whole->cell, is_upper);
    Box box = cell_box(column, &half.cell, whole->group->level);
    if (cell_query_admits_box(search->query, &box)) half.distance = distance_of(search, whole->group->level, &box);
    else half.group = NULL;
    return half;
}

/* Follows the nearer halves of a cell to some depth. `others` gets the other half for each depth on the way. */
static Cell descend(const NearestSearch *search, Queued item, int depth, Queued *others) {
    int level = item.group->level;
    while (item.group && item.cell.depth < depth && !cell_is_finest(search->query->layout->boxes, &item.cell, level)) {
        Queued lower = half_of(search, &item, false);
        Queued upper = half_of(search, &item, true);
        bool is_upper_nearer = !lower.group || (upper.group && upper.distance < lower.distance);
        others[item.cell.depth] = is_upper_nearer ? lower : upper;
        item = is_upper_nearer ? upper : lower;
    }
    return item.cell;
}

/* The depth of the largest cell around a small one that has less than half a page on either side of it. */
static int guess_page_depth(const NearestSearch *search, const CellGroup *group, const Cell *cell) {
    Span whole = span_under(group->prefix);
    Bytes middle = cell_span(cell, group->prefix).first;
    int depth = 0;
    for (int is_backward = 0; is_backward <= 1 && depth < cell->depth; is_backward++) {
        Span span = is_backward ? (Span){whole.first, middle} : (Span){middle, whole.end};
        if (span_is_empty(span)) continue;
        Pair *entries;
        int count = transaction_scan(search->view, &span, is_backward, NEAREST_PAGE_ROWS / 2, &entries);
        if (count == 0 || span_is_empty(span)) continue;
        int common = cell_common_depth(cell, group->prefix, entries[count - 1].key);
        depth = Max(depth, common + 1);
    }
    return Min(depth, cell->depth);
}

/* Narrows a cell to its nearest part of about a page, and queues the other parts. */
static void split_cell(NearestSearch *search, Queued *item) {
    CellGroup *group = item->group;
    Queued *others = palloc_array(Queued, CELL_DEPTH_MAX);
    bool is_first = group->page_depth == UNKNOWN_DEPTH;
    Cell nearest = descend(search, *item, is_first ? CELL_DEPTH_MAX : group->page_depth, others);
    if (is_first) {
        group->page_depth = guess_page_depth(search, group, &nearest);
        Bytes corner = {(char *)nearest.corner, CORNER_BYTES_MAX};
        nearest = cell_around(search->query->layout->boxes, NO_BYTES, corner, group->page_depth);
    }
    for (int depth = item->cell.depth; depth < nearest.depth; depth++) {
        if (others[depth].group) enqueue(search, &others[depth]);
    }
    item->cell = nearest;
}

static Span unread_span(const Queued *item) {
    Span span = cell_span(&item->cell, item->group->prefix);
    return span_intersection(span, (Span){item->pair.key, span.end});
}

/* The depth to try after a cell has had more than the page between two keys. Where the page lies close to the cell's
 * nearest point, all cells that hold both would be too large again.
 */
static int depth_below_page(const NearestSearch *search, const Queued *item, Bytes first, Bytes last) {
    const BoxColumn *column = search->query->layout->boxes;
    Cell nearest = descend(search, *item, CELL_DEPTH_MAX, palloc_array(Queued, CELL_DEPTH_MAX));
    int with_first = cell_common_depth(&nearest, item->group->prefix, first);
    int with_last = cell_common_depth(&nearest, item->group->prefix, last);
    return Max(Min(with_first, with_last) + 1, item->cell.depth + column->axes);
}

static void read_cell(NearestSearch *search, Queued item, int page_rows) {
    if (span_is_empty(unread_span(&item))) return;
    split_cell(search, &item);
    Span span = unread_span(&item);
    if (span_is_empty(span)) return;
    Pair *entries;
    int count = transaction_scan(search->view, &span, false, page_rows, &entries);
    enqueue_entries(search, entries, count);
    CellGroup *group = item.group;
    if (!span_is_empty(span)) {
        group->page_depth =
            count > 0 ? depth_below_page(search, &item, entries[0].key, entries[count - 1].key) : item.cell.depth;
        item.pair.key = span.first;
        enqueue(search, &item);
    } else if (count <= page_rows / 8 && item.cell.depth <= group->page_depth) {
        group->page_depth = Max(item.cell.depth - 1, 0);
    }
}

static int read_entries(EntrySource *source, int wanted, Pair **entries, Row **rows) {
    NearestSearch *search = (NearestSearch *)source;
    if (!search->queue) enqueue_groups(search);
    *entries = palloc_array(Pair, wanted + SPARE_ROWS);
    search->distances = palloc_array(double, wanted + SPARE_ROWS);
    int count = 0;
    while (count < wanted + SPARE_ROWS && !pairingheap_is_empty(search->queue)) {
        CHECK_FOR_INTERRUPTS();
        Queued *item = (Queued *)pairingheap_remove_first(search->queue);
        if (item->group) {
            scratch_begin();
            read_cell(search, *item, Max(NEAREST_PAGE_ROWS, wanted / 2));
            scratch_end();
        } else {
            search->distances[count] = item->distance;
            (*entries)[count++] = (Pair){bytes_copy(CurrentMemoryContext, item->pair.key),
                                         bytes_copy(CurrentMemoryContext, item->pair.value)};
        }
        pfree(item);
    }
    return count;
}

static void show_distance(EntrySource *source, int position, IndexScanDesc scan) {
    double distance = ((NearestSearch *)source)->distances[position];
    scan->xs_orderbyvals[0] = Float8GetDatum(distance);
    scan->xs_orderbynulls[0] = isnan(distance);
    scan->xs_recheckorderby = true;
}

EntrySource *nearest_search_begin(const CellQuery *query, const ScanKeyData *order, ReadView view) {
    NearestSearch *search = palloc_object(NearestSearch);
    *search = (NearestSearch){{read_entries, show_distance},
                              query,
                              cell_query_prepare_key(query, order),
                              view,
                              .memory = CurrentMemoryContext};
    return &search->source;
}
