/* Searches the lists of a vector index, in three stages:
 *
 * 1. It reads the lists with the nearest centres, and estimates each entry's distance from its code.
 * 2. It fetches the rows with the best estimates, and has the query's own operator measure them.
 * 3. It returns the nearest of these, and holds the others back, since rows that it hasn't fetched may be nearer.
 *
 * If the plan asks for more, the search doubles its rows. One that then comes too late for the order is left out.
 */

#include "vector_search.h"

#include <math.h>

#include "../base/activity.h"
#include "../format/vector_codes.h"
#include "../transaction/cached_reads.h"
#include "centres.h"
#include "vector_effort.h"

#include "access/relscan.h"
#include "lib/pairingheap.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/float.h"
#include "utils/memutils.h"

/* The nearest list may be full of equal vectors, which must not use up the whole effort. */
enum { LISTS_MIN = 16 };

typedef struct {
    int list;
    float score; /* The centre's score (vector_codes.h). */
    float rank;
} Probe;

typedef struct {
    pairingheap_node node;
    double distance; /* An estimated score at first, and then the operator's result. */
    int key_bytes;
    int row_at; /* Where the row's key begins in the entry's. */
    char key[FLEXIBLE_ARRAY_MEMBER];
} Neighbour;

typedef struct {
    EntrySource source;
    Cursor *cursor;
    IndexLayout *layout;
    const Centres *centres;
    ScanKeyData order;
    Effort effort;
    CodeQuery query;
    MemoryContext memory; /* Holds the neighbours. */
    Probe *probes;        /* The lists that it has read, and then the others, the nearest first. */
    int probed;
    double built_entries; /* What the probed lists had at the build. A grown index needs as many lists as then. */
    double entries;
    pairingheap *estimated;
    pairingheap *measured;
    double fetched; /* The rows that the search has fetched, or would have if the index had so many. */
    double returned;
    double last_distance;
} VectorSearch;

static int compare_neighbours(const pairingheap_node *left, const pairingheap_node *right, void *argument) {
    double one = ((const Neighbour *)left)->distance, other = ((const Neighbour *)right)->distance;
    return float8_lt(one, other) - float8_gt(one, other);
}

static int compare_ranks(const void *left, const void *right) {
    return float4_cmp_internal(((const Probe *)left)->rank, ((const Probe *)right)->rank);
}

static int compare_lists(const void *left, const void *right) { return ((Probe *)left)->list - ((Probe *)right)->list; }

static Pair entry_of(const Neighbour *neighbour) {
    Bytes key = {neighbour->key, neighbour->key_bytes};
    return (Pair){key, bytes_from(key, neighbour->row_at)};
}

static void add_entry(VectorSearch *search, Pair entry, Probe probe) {
    Neighbour *neighbour = MemoryContextAlloc(search->memory, sizeof(Neighbour) + entry.key.length);
    neighbour->distance = (double)probe.score + code_estimate(&search->query, code_of_entry(search->layout, entry));
    neighbour->key_bytes = entry.key.length;
    neighbour->row_at = entry.key.length - (entry.value.length - search->layout->payload_bytes);
    memcpy(neighbour->key, entry.key.data, entry.key.length);
    pairingheap_add(search->estimated, &neighbour->node);
}

static void read_list(VectorSearch *search, Probe probe, Span rest) {
    while (!span_is_empty(rest)) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Pair *entries;
        int count = transaction_scan(search->cursor->view, &rest, false, PAGE_ROWS_MAX, &entries);
        for (int i = 0; i < count; i++) add_entry(search, entries[i], probe);
        search->entries += count;
        rest = span_copy(search->memory, rest);
        scratch_end();
    }
}

/* Once the cache has missed, the remaining lists share their requests. */
static void read_lists(VectorSearch *search, Probe *probes, int count) {
    qsort(probes, count, sizeof(Probe), compare_lists);
    Span *spans = palloc_array(Span, count);
    for (int i = 0; i < count; i++) spans[i] = list_span(search->layout->space, probes[i].list);
    for (int i = 0, prefetched = 0; i < count; i++) {
        uint64 misses = cache_counts.misses;
        read_list(search, probes[i], spans[i]);
        if (i >= prefetched && cache_counts.misses != misses)
            prefetched = i + 1 + spans_prefetch(search->cursor->view.moment, spans + i + 1, count - i - 1);
    }
}

/* Reads enough lists to choose so many rows from, and further ones if these have lost their entries. */
static void probe_lists(VectorSearch *search, double rows) {
    double wanted = effort_entries(&search->effort, rows);
    int count = search->centres->head.count;
    for (double goal = wanted; search->probed < count; goal *= 2) {
        int first = search->probed;
        while (search->probed < count && (search->built_entries < goal || search->probed < LISTS_MIN))
            search->built_entries += search->centres->tallies[search->probes[search->probed++].list].count;
        read_lists(search, search->probes + first, search->probed - first);
        if (search->entries >= wanted / 2) break;
    }
}

static void measure(VectorSearch *search, Neighbour *neighbour, Row row) {
    IndexValues own;
    if (row.value.length == 0 || !layout_values(search->layout, row_slot(search->cursor->table, row.value), &own) ||
        own.nulls[0])
        return;
    ScanKey order = &search->order;
    if (order->sk_flags & SK_ISNULL) neighbour->distance = 0;
    else neighbour->distance = DatumGetFloat8(FunctionCall2(&order->sk_func, own.values[0], order->sk_argument));
    if (search->effort.is_relaxed || float8_ge(neighbour->distance, search->last_distance))
        pairingheap_add(search->measured, &neighbour->node);
}

static void fetch_batch(VectorSearch *search, int count_max) {
    Cursor *cursor = search->cursor;
    Neighbour **best = palloc_array(Neighbour *, count_max);
    Row *rows = palloc_array(Row, count_max);
    int count = 0;
    for (; count < count_max && !pairingheap_is_empty(search->estimated); count++) {
        best[count] = (Neighbour *)pairingheap_remove_first(search->estimated);
        rows[count] = row_of_entry(cursor->row_space, entry_of(best[count]));
    }
    transaction_get(cursor->view, rows, count);
    activity_count_rows(cursor->table, ROWS_READ, count);
    cursor_expect(cursor, (Rows){rows, count});
    for (int i = 0; i < count; i++) {
        scratch_begin();
        measure(search, best[i], rows[i]);
        scratch_end();
    }
}

static void fetch_more(VectorSearch *search) {
    double goal = ceil(fmin(fmax(search->effort.rows_min, 2 * search->fetched), search->effort.rows_max));
    probe_lists(search, goal);
    for (; search->fetched < goal && !pairingheap_is_empty(search->estimated); search->fetched += BATCH_KEYS_MAX) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        fetch_batch(search, fmin(goal - search->fetched, BATCH_KEYS_MAX));
        scratch_end();
    }
    bool has_all = search->probed == search->centres->head.count && pairingheap_is_empty(search->estimated);
    search->fetched = has_all ? INFINITY : goal;
}

static bool has_next(const VectorSearch *search) {
    return !pairingheap_is_empty(search->measured) &&
           search->fetched >= effort_rows(&search->effort, search->returned + 1);
}

/* The cursor reads the chosen rows again, from the cache. So a long search holds only their keys. */
static int read_nearest(EntrySource *source, int wanted, Pair **entries, Row **rows) {
    VectorSearch *search = (VectorSearch *)source;
    while (!has_next(search) && search->fetched < search->effort.rows_max) fetch_more(search);
    *entries = palloc_array(Pair, wanted);
    int count = 0;
    for (; count < wanted && has_next(search); search->returned++) {
        const Neighbour *nearest = (Neighbour *)pairingheap_remove_first(search->measured);
        search->last_distance = nearest->distance;
        (*entries)[count++] = entry_of(nearest);
    }
    return count;
}

/* Returns the query in the grid's coordinates. The order of inner products depends neither on the query's length nor on
 * the vectors' origin, and their estimates are best for a query as long as the vectors.
 */
static float *query_on_grid(const Centres *centres, ScanKey order) {
    int width = centres->class.width;
    float *query = order->sk_flags & SK_ISNULL ? NULL : vector_read(&centres->class, order->sk_argument);
    if (!query) return palloc0_array(float, width);
    if (centres->class.metric == METRIC_INNER_PRODUCT) {
        double square = 0, length = fmax(1, centres->head.usual_length / centres->head.step);
        for (int i = 0; i < width; i++) square += (double)query[i] * query[i];
        for (int i = 0; i < width && square > 0; i++) query[i] *= length / sqrt(square);
    } else {
        grid_convert(centres, query);
    }
    return query;
}

/* The mean of scattered unit vectors is short, and so fairly near to every query. Its direction tells more. Returns the
 * score that a centre would have with length 1.
 */
static float score_of_direction(const Centres *centres, int list, float score) {
    double length = fmax(centres->lengths[list], centres->head.step), shortfall = (1 - length) / centres->head.step;
    return (score - shortfall * shortfall) / length;
}

static Probe *rank_lists(const Centres *centres, const float *query) {
    int width = centres->class.width;
    Metric metric = centres->class.metric;
    Probe *probes = palloc_array(Probe, centres->head.count);
    float *centre = palloc_array(float, width);
    for (int list = 0; list < centres->head.count; list++) {
        centres_get(centres, list, centre);
        if (metric != METRIC_INNER_PRODUCT) vector_subtract(centre, query, width);
        float score =
            metric == METRIC_INNER_PRODUCT ? -2 * vector_dot(centre, query, width) : vector_dot(centre, centre, width);
        probes[list] = (Probe){list, score, metric == METRIC_COSINE ? score_of_direction(centres, list, score) : score};
    }
    qsort(probes, centres->head.count, sizeof(Probe), compare_ranks);
    return probes;
}

typedef struct {
    PlanState *scan;
    PlanState *found;
} LimitSearch;

/* Finds the nearest node above the scan that is a LIMIT, or that reads all of its input. */
static bool find_limit(PlanState *node, LimitSearch *search) {
    if (node != search->scan && !planstate_tree_walker(node, find_limit, search)) return false;
    if (!search->found &&
        (IsA(node, LimitState) || IsA(node, SortState) || IsA(node, HashState) || IsA(node, AggState)))
        search->found = node;
    return true;
}

/* Without a LIMIT, as when its parameter is null, the search returns all rows in their exact order. */
static Effort effort_of_plan(const ScanPlan *plan, Relation index, const Centres *centres) {
    LimitSearch search = {(PlanState *)plan->node, NULL};
    if (plan->root) find_limit(plan->root, &search);
    LimitState *limit = (LimitState *)search.found;
    if (!limit || !IsA(limit, LimitState) || limit->noCount) return effort_of(index, centres, INFINITY, 1);
    double passing = fmin(search.scan->plan->plan_rows, outerPlanState(limit)->plan->plan_rows);
    double all = fmax(plan->node->ss_currentRelation->rd_rel->reltuples, 1);
    return effort_of(index, centres, (double)limit->count + limit->offset, fmax(passing, 1) / all);
}

void vector_search_start(Cursor *cursor, ReadView view, IndexScanDesc scan) {
    IndexLayout *layout = layout_of_index(scan->indexRelation);
    const Centres *centres = centres_of(layout);
    if (centres->head.count == 0 || scan->numberOfOrderBys != 1)
        elog(ERROR, "index \"%s\" cannot serve this scan", RelationGetRelationName(scan->indexRelation));
    VectorSearch *search = palloc_object(VectorSearch);
    *search =
        (VectorSearch){{.read = read_nearest}, cursor, layout, centres, *scan->orderByData, .last_distance = -INFINITY};
    search->effort = effort_of_plan(&cursor->plan, scan->indexRelation, centres);
    const float *query = query_on_grid(centres, &search->order);
    search->query = code_query_of(&centres->class, query);
    search->probes = rank_lists(centres, query);
    search->memory = BumpContextCreate(CurrentMemoryContext, "OuroDB neighbours", ALLOCSET_DEFAULT_SIZES);
    search->estimated = pairingheap_allocate(compare_neighbours, NULL);
    search->measured = pairingheap_allocate(compare_neighbours, NULL);
    cursor_start_source(cursor, view, &search->source);
}
