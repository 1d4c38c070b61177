/* Searches the lists of a vector index, in three stages:
 *
 * 1. It reads the lists with the nearest centres, and gets a lower bound of each entry's distance from its code.
 * 2. It fetches the rows with the least bounds, and has the query's own operator measure them. It goes on while an entry
 *    is *doubtful*: its bound is below the distance of the last row that the search is about to return.
 * 3. It returns the nearest rows, and holds the others back, since lists that it hasn't read may have nearer ones.
 *
 * If the plan asks for more, the search doubles its rows. One that then comes too late for the order is left out. The
 * plan takes the search's end for the end of the table, so a search that gives up before that warns the client.
 *
 * An untrained index has one list, and no codes. Its search measures all rows of that list at once, and so is exact.
 */

#include "vector_search.h"

#include <math.h>

#include "../base/activity.h"
#include "../format/vector_codes.h"
#include "../transaction/cached_reads.h"
#include "centres.h"
#include "distance_limits.h"
#include "vector_effort.h"

#include "access/relscan.h"
#include "lib/pairingheap.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/float.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* The nearest list may be full of equal vectors, which must not use up the whole effort. */
enum { LISTS_MIN = 16 };

/* A search always reads so many lists in which the query itself might be stored. */
enum { OWN_LISTS = 4 };

/* A round for doubtful entries multiplies the fetched rows by at most this, since its rows may clear the others. */
enum { DOUBTFUL_GROWTH = 4 };

typedef struct {
    int list;
    CentreScore centre;
    float rank;
} Probe;

typedef struct {
    pairingheap_node node;
    double distance; /* A lower bound of the score at first, and then the operator's result. */
    double bound;    /* What the code gave. Equal vectors have the same. */
    int key_bytes;
    int row_at; /* Where the row's key begins in the entry's. */
    char key[FLEXIBLE_ARRAY_MEMBER];
} Neighbour;

/* The query in the grid's coordinates, and what turns the operator's results into scores. */
typedef struct {
    float *vector;
    double scale; /* 0 if the results tell no scores, as for a null. */
    double shift;
} GridQuery;

typedef struct {
    EntrySource source;
    Cursor *cursor;
    IndexLayout *layout;
    const Centres *centres;
    ScanKeyData order;
    Effort effort;
    GridQuery grid;
    CodeQuery query;
    MemoryContext memory; /* Holds the neighbours. */
    Probe *probes;        /* The lists that it has read, and then the others, the nearest first. */
    int probed;
    double built_entries; /* What the probed lists had at the build. A grown index needs as many lists as then. */
    double entries;
    pairingheap *estimated;
    pairingheap *measured;
    double goal; /* The rows that the last step was to reach. Infinite once the search has all. */
    double fetched;
    double returned;
    double last_distance;
    double distance_limit; /* The scan's conditions reject all rows beyond this. */
} VectorSearch;

static int compare_neighbours(const pairingheap_node *left, const pairingheap_node *right, void *argument) {
    double one = ((const Neighbour *)left)->distance, other = ((const Neighbour *)right)->distance;
    return float8_lt(one, other) - float8_gt(one, other);
}

static int compare_ranks(const void *left, const void *right) {
    return float4_cmp_internal(((const Probe *)left)->rank, ((const Probe *)right)->rank);
}

static int compare_lists(const void *left, const void *right) { return ((Probe *)left)->list - ((Probe *)right)->list; }

static bool is_trained(const VectorSearch *search) { return search->centres->head.count > 0; }

static Pair entry_of(const Neighbour *neighbour) {
    Bytes key = {neighbour->key, neighbour->key_bytes};
    return (Pair){key, bytes_from(key, neighbour->row_at)};
}

static void add_entry(VectorSearch *search, Pair entry, Probe probe) {
    Neighbour *neighbour = MemoryContextAlloc(search->memory, sizeof(Neighbour) + entry.key.length);
    neighbour->bound = is_trained(search)
                           ? code_lower_bound(&search->query, code_of_entry(search->layout, entry), probe.centre)
                           : -INFINITY;
    neighbour->distance = neighbour->bound;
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

static void fetch_batch(VectorSearch *search, Neighbour **batch, int count) {
    Cursor *cursor = search->cursor;
    Row *rows = palloc_array(Row, count);
    for (int i = 0; i < count; i++) rows[i] = row_of_entry(cursor->row_space, entry_of(batch[i]));
    transaction_get(cursor->view, rows, count);
    activity_count_rows(cursor->table, ROWS_READ, count);
    cursor_expect(cursor, (Rows){rows, count});
    for (int i = 0; i < count; i++) {
        scratch_begin();
        measure(search, batch[i], rows[i]);
        scratch_end();
    }
    search->fetched += count;
}

/* Returns the score of a measured row. No entry is doubtful against a row that has none. */
static double score_of(const VectorSearch *search, const Neighbour *row) {
    if (search->grid.scale == 0 || !isfinite(row->distance)) return -INFINITY;
    double base = search->centres->class.metric == METRIC_L2 ? row->distance * row->distance : row->distance;
    return base * search->grid.scale + search->grid.shift;
}

/* Takes the entry with the least bound, or returns NULL. With a measured row, it takes only one that may be nearer.
 *
 * Many rows may have that row's very vector, such as a placeholder. Their bounds are below its score, but fetching them
 * would gain nothing, so they get that score as their bound.
 */
static Neighbour *take_entry(VectorSearch *search, const Neighbour *rival) {
    while (!pairingheap_is_empty(search->estimated)) {
        Neighbour *best = (Neighbour *)pairingheap_first(search->estimated);
        if (rival && float8_ge(best->distance, score_of(search, rival))) break;
        pairingheap_remove_first(search->estimated);
        if (!rival || best->bound != rival->bound) return best;
        best->distance = score_of(search, rival);
        pairingheap_add(search->estimated, &best->node);
    }
    return NULL;
}

/* Fetches rows until the search has so many, or until take_entry gives no more. Returns whether it has fetched any. */
static bool fetch_up_to(VectorSearch *search, double rows, const Neighbour *rival) {
    double before = search->fetched;
    for (int count = BATCH_KEYS_MAX; count == BATCH_KEYS_MAX;) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Neighbour **batch = palloc_array(Neighbour *, BATCH_KEYS_MAX);
        int count_max = fmin(rows - search->fetched, BATCH_KEYS_MAX);
        for (count = 0; count < count_max && (batch[count] = take_entry(search, rival));) count++;
        if (count > 0) fetch_batch(search, batch, count);
        scratch_end();
    }
    return search->fetched > before;
}

static void fetch_more(VectorSearch *search) {
    search->goal = effort_next_rows(&search->effort, search->goal);
    if (is_trained(search)) probe_lists(search, search->goal);
    else read_list(search, (Probe){0}, list_span(search->layout->space, 0));
    fetch_up_to(search, search->goal, NULL);
    if (search->probed == search->centres->head.count && pairingheap_is_empty(search->estimated))
        search->goal = INFINITY;
}

static bool fetch_doubtful(VectorSearch *search, const Neighbour *last) {
    double rows = fmin(DOUBTFUL_GROWTH * search->fetched, effort_doubtful_rows(&search->effort, search->goal));
    return fetch_up_to(search, rows, last);
}

/* Whether the search may return a further row, after so many that it has taken for the present page. */
static bool has_next(const VectorSearch *search, int taken) {
    return !pairingheap_is_empty(search->measured) &&
           search->goal >= effort_rows(&search->effort, search->returned + taken + 1);
}

/* Takes the next rows that the search may return, once no entry is doubtful against the last of them. */
static int take_nearest(VectorSearch *search, Neighbour **nearest, int wanted) {
    for (;;) {
        int count = 0;
        while (count < wanted && has_next(search, count))
            nearest[count++] = (Neighbour *)pairingheap_remove_first(search->measured);
        if (count == 0 || !fetch_doubtful(search, nearest[count - 1])) return count;
        for (int i = 0; i < count; i++) pairingheap_add(search->measured, &nearest[i]->node);
    }
}

static void warn_of_giving_up(const VectorSearch *search) {
    ereport(WARNING, errcode(ERRCODE_WARNING),
            errmsg("the search of index \"%s\" gave up after %.0f rows, so the result may lack rows",
                   get_rel_name(search->layout->index), search->fetched),
            errhint("Give the filter's column a B-tree index and run ANALYZE, or raise ourodb.vector_search_rows."));
}

/* The cursor reads the chosen rows again, from the cache. So a long search holds only their keys. */
static int read_nearest(EntrySource *source, int wanted, Pair **entries, Row **rows) {
    VectorSearch *search = (VectorSearch *)source;
    if (search->last_distance > search->distance_limit) return 0;
    while (!has_next(search, 0) && search->goal < search->effort.rows_max) fetch_more(search);
    Neighbour **nearest = palloc_array(Neighbour *, wanted);
    int count = take_nearest(search, nearest, wanted);
    *entries = palloc_array(Pair, count);
    for (int i = 0; i < count; i++) (*entries)[i] = entry_of(nearest[i]);
    search->returned += count;
    if (count > 0) search->last_distance = nearest[count - 1]->distance;
    else if (isfinite(search->goal)) warn_of_giving_up(search);
    return count;
}

/* The order of inner products depends neither on the query's length nor on the vectors' origin, and their estimates are
 * best for a query as long as the vectors.
 */
static GridQuery query_of_products(const Centres *centres, float *vector) {
    int width = centres->class.width;
    double square = 0, step = centres->head.step, length = fmax(1, centres->head.usual_length / step);
    for (int i = 0; i < width; i++) square += (double)vector[i] * vector[i];
    double stretch = square > 0 ? length / sqrt(square) : 0, along_origin = 0;
    for (int i = 0; i < width; i++) {
        vector[i] *= stretch;
        along_origin += (double)vector[i] * centres->origin[i];
    }
    return (GridQuery){vector, 2 * stretch / step, 2 * along_origin / step};
}

static GridQuery query_on_grid(const Centres *centres, ScanKey order) {
    float *vector = order->sk_flags & SK_ISNULL ? NULL : vector_read(&centres->class, order->sk_argument);
    if (!vector) return (GridQuery){.vector = palloc0_array(float, centres->class.width)};
    if (centres->class.metric == METRIC_INNER_PRODUCT) return query_of_products(centres, vector);
    grid_convert(centres, vector);
    /* Between unit vectors, the squared distance is twice the cosine distance. */
    double step = centres->head.step;
    return (GridQuery){vector, .scale = (centres->class.metric == METRIC_COSINE ? 2 : 1) / (step * step)};
}

/* The mean of scattered unit vectors is short, and so fairly near to every query. Its direction tells more. Returns the
 * score that a centre would have with length 1.
 */
static float score_of_direction(const Centres *centres, int list, float score) {
    double length = fmax(centres->lengths[list], centres->head.step), shortfall = (1 - length) / centres->head.step;
    return (score - shortfall * shortfall) / length;
}

static CentreScore score_centre(const Centres *centres, int list, const float *query, float *room) {
    int width = centres->class.width;
    bool is_product = centres->class.metric == METRIC_INNER_PRODUCT;
    centres_get(centres, list, room);
    float product = is_product ? vector_dot(room, query, width) : 0;
    vector_subtract(room, query, width);
    float square = vector_dot(room, room, width);
    return (CentreScore){is_product ? -2 * product : square, sqrtf(square)};
}

/* Returns the square of the Euclidean distance between a centre and the query, less a constant. */
static float rank_of_storage(const Centres *centres, int list, float score) {
    double length = centres->lengths[list] / centres->head.step;
    return centres->class.metric == METRIC_INNER_PRODUCT ? score + length * length : score;
}

/* A vector is stored with the nearest centre by Euclidean distance. If it resembles none that the index was trained on,
 * that centre may rank low by direction or inner product. So the lists that would store the query come first.
 */
static Probe *rank_lists(const Centres *centres, const float *query) {
    int count = centres->head.count;
    Probe *probes = palloc_array(Probe, count);
    float *room = palloc_array(float, centres->class.width);
    for (int list = 0; list < count; list++) {
        CentreScore centre = score_centre(centres, list, query, room);
        probes[list] = (Probe){list, centre, rank_of_storage(centres, list, centre.score)};
    }
    qsort(probes, count, sizeof(Probe), compare_ranks);
    Metric metric = centres->class.metric;
    if (metric == METRIC_L2 || count <= OWN_LISTS) return probes;
    for (Probe *probe = probes + OWN_LISTS; probe < probes + count; probe++) {
        float score = probe->centre.score;
        probe->rank = metric == METRIC_COSINE ? score_of_direction(centres, probe->list, score) : score;
    }
    qsort(probes + OWN_LISTS, count - OWN_LISTS, sizeof(Probe), compare_ranks);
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
    if (scan->numberOfOrderBys != 1)
        elog(ERROR, "index \"%s\" cannot serve this scan", RelationGetRelationName(scan->indexRelation));
    VectorSearch *search = palloc_object(VectorSearch);
    *search =
        (VectorSearch){{.read = read_nearest}, cursor, layout, centres, *scan->orderByData, .last_distance = -INFINITY};
    search->distance_limit = distance_limit_of(cursor->plan.node, &search->order);
    if (is_trained(search)) {
        search->effort = effort_of_plan(&cursor->plan, scan->indexRelation, centres);
        search->grid = query_on_grid(centres, &search->order);
        search->query = code_query_of(&centres->class, search->grid.vector);
        search->probes = rank_lists(centres, search->grid.vector);
    } else {
        search->effort = (Effort){.rows_min = INFINITY, .rows_filtered = INFINITY, .rows_max = INFINITY};
    }
    search->memory = BumpContextCreate(CurrentMemoryContext, "OuroDB neighbours", ALLOCSET_DEFAULT_SIZES);
    search->estimated = pairingheap_allocate(compare_neighbours, NULL);
    search->measured = pairingheap_allocate(compare_neighbours, NULL);
    cursor_start_source(cursor, view, &search->source);
}
