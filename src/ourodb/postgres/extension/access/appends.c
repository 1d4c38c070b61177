/* Guesses that the coming children of an Append will miss the cache as the last did, and read about as many rows.
 *
 * A batch only fills the cache, so a wrong guess costs only time. Batches grow, since a LIMIT may end the Append early.
 * They compute nothing: a coming search takes the value of a parameter or a function from the present one.
 */

#include "appends.h"

#include "../base/activity.h"
#include "../format/keys.h"
#include "methods.h"

struct AppendScans {
    PlanState *node;
    List *cursors; /* The first scan of each child, and that child's number. */
    List *children;
    Cursor *last;    /* The scan that started last, or NULL. */
    int batch_end;   /* The position after those of the last batch. */
    int rows_each;   /* What it read of each span. A scan that needs more ends it early. */
    int batch_spans; /* The size of the next batch. */
    uint64 misses;   /* The backend's count before the last batch, or the first scan. */
};

AppendScans *append_scans_create(PlanState *node) {
    AppendScans *append = palloc_object(AppendScans);
    *append = (AppendScans){.node = node, .batch_spans = APPEND_FIRST_SPANS};
    return append;
}

void append_scans_add(AppendScans *append, int child, Cursor *cursor) {
    if (append->children && llast_int(append->children) == child) return;
    cursor->plan.append = append;
    cursor->plan.append_position = list_length(append->cursors);
    append->cursors = lappend(append->cursors, cursor);
    append->children = lappend_int(append->children, child);
}

static bool is_pruned(const AppendScans *append, int position) {
    PlanState *node = append->node;
    Bitmapset *valid = IsA(node, AppendState) ? ((AppendState *)node)->as_valid_subplans
                                              : ((MergeAppendState *)node)->ms_valid_subplans;
    return !bms_is_member(list_nth_int(append->children, position), valid);
}

static bool is_backward(const Cursor *cursor) {
    Plan *plan = cursor->plan.node->ps.plan;
    if (IsA(plan, IndexOnlyScan)) return ScanDirectionIsBackward(((IndexOnlyScan *)plan)->indexorderdir);
    return IsA(plan, IndexScan) && ScanDirectionIsBackward(((IndexScan *)plan)->indexorderdir);
}

/* Returns an IndexNode for each index that a scan searches. */
static List *indexes_of(PlanState *node) {
    if (IsA(node, BitmapHeapScanState)) return indexes_of(outerPlanState(node));
    List *indexes = NIL;
    for (int i = 0; IsA(node, BitmapOrState) && i < ((BitmapOrState *)node)->nplans; i++)
        indexes = list_concat(indexes, indexes_of(((BitmapOrState *)node)->bitmapplans[i]));
    /* The executor puts the values of a list into a bitmap scan's keys one by one. */
    if (is_index_node(node) ||
        (IsA(node, BitmapIndexScanState) && ((BitmapIndexScanState *)node)->biss_NumArrayKeys == 0)) {
        IndexNode *index = palloc_object(IndexNode);
        *index = index_node_of((ScanState *)node);
        indexes = list_make1(index);
    }
    return indexes;
}

/* Returns the key into which the running scan has computed an expression, or NULL. */
static ScanKey find_computed(List *running, Expr *expression) {
    foreach_ptr(IndexNode, index, running) {
        for (int i = 0; i < index->computed_count; i++) {
            if (equal(index->computed[i].key_expr->expr, expression)) return index->computed[i].scan_key;
        }
    }
    return NULL;
}

/* Returns the search that an index is going to get, or an empty one if that is unknown. */
static Search predict_search(const IndexNode *index, List *running) {
    IndexLayout *layout = search_layout(layout_of_index(index->index), index->keys, index->key_count);
    if (!layout_has_plain_entries(layout) && layout->format != FORMAT_BRIN) return (Search){0};
    ScanKey saved = palloc_array(ScanKeyData, index->computed_count);
    int count = 0;
    for (ScanKey known;
         count < index->computed_count && (known = find_computed(running, index->computed[count].key_expr->expr));
         count++) {
        ScanKey key = index->computed[count].scan_key;
        saved[count] = *key;
        key->sk_argument = known->sk_argument;
        key->sk_flags = (key->sk_flags & ~SK_ISNULL) | (known->sk_flags & SK_ISNULL);
    }
    Search search = count == index->computed_count ? search_for(layout, index->keys, index->key_count) : (Search){0};
    for (int i = 0; i < count; i++) *index->computed[i].scan_key = saved[i];
    return search;
}

static List *add_search(List *searches, Search search, Bytes row_space) {
    return lappend(searches,
                   memcpy(palloc_object(TableSearch), &(TableSearch){search, row_space}, sizeof(TableSearch)));
}

static List *predict_searches(ScanState *node, List *running) {
    Bytes space = relation_space(node->ss_currentRelation);
    if (IsA(node, SeqScanState)) return add_search(NIL, search_under(space), NO_BYTES);
    List *searches = NIL;
    foreach_ptr(IndexNode, index, indexes_of(&node->ps)) {
        IndexLayout *layout = search_layout(layout_of_index(index->index), index->keys, index->key_count);
        bool needs_rows = layout->has_entries && !IsA(node, IndexOnlyScanState);
        searches = add_search(searches, predict_search(index, running), needs_rows ? space : NO_BYTES);
        if (!layout->may_lapse) continue;
        Search mark = search_under(key_of_lapse(layout->space));
        mark.is_of_points = true;
        searches = add_search(searches, mark, NO_BYTES);
    }
    return searches;
}

static bool has_computed_keys(const Cursor *cursor) {
    foreach_ptr(IndexNode, index, indexes_of(&cursor->plan.node->ps)) {
        if (index->computed_count > 0) return true;
    }
    return false;
}

static void fetch_batch(AppendScans *append, Cursor *first, int rows_each) {
    List *running = indexes_of(&first->plan.node->ps);
    List *searches = NIL;
    int spans_left = Min(append->batch_spans, APPEND_ROWS_MAX / rows_each);
    int points_left = append->batch_spans * BATCH_KEYS_MAX / APPEND_SPANS_MAX;
    int scan_count = 0;
    int end = first->plan.append_position;
    for (; end < list_length(append->cursors); end++) {
        Cursor *cursor = list_nth(append->cursors, end);
        if (is_pruned(append, end) || is_backward(cursor) != is_backward(first)) continue;
        /* Small partitions are scanned whole, and compute no keys. The next batch begins where these are known. */
        if (!running && has_computed_keys(cursor)) break;
        List *own = predict_searches(cursor->plan.node, running);
        foreach_ptr(TableSearch, table, own)
            *(table->search.is_of_points ? &points_left : &spans_left) -= table->search.count;
        if (spans_left < 0 || points_left < 0) break;
        searches = list_concat(searches, own);
        scan_count++;
    }
    append->batch_end = end;
    append->batch_spans = Min(PAGE_GROWTH * append->batch_spans, APPEND_SPANS_MAX);
    if (scan_count > 1) table_searches_fetch(searches, *first->view.moment, is_backward(first), rows_each);
}

/* Whether the coming children may go to other processes. A Parallel Append without workers runs as any other. */
static bool is_shared(const AppendScans *append) {
    return IsA(append->node, AppendState) && ((AppendState *)append->node)->as_pstate;
}

void append_scans_fetch(Cursor *cursor) {
    AppendScans *append = cursor->plan.append;
    if (!append || is_shared(append)) return;
    Cursor *last = append->last;
    append->last = cursor;
    if (!last || cursor->plan.append_position <= last->plan.append_position) {
        append->batch_end = 0;
        append->misses = cache_counts.misses;
        return;
    }
    if (cache_counts.misses == append->misses) return;
    /* A MergeAppend has read only the last child's first page. A sorted page needs one more entry (runs.c). */
    int64 rows = last->current ? last->found_count : 2 * last->found_count;
    rows = 1 + Max(rows, Min(cursor_first_page_rows(&cursor->plan), FIRST_PAGE_ROWS));
    if (rows > PAGE_ROWS_MAX || moment_is_open(*cursor->view.moment)) return;
    if (cursor->plan.append_position < append->batch_end && last->found_count <= append->rows_each) return;
    append->misses = cache_counts.misses;
    append->rows_each = rows;
    scratch_begin();
    fetch_batch(append, cursor, rows);
    scratch_end();
}
