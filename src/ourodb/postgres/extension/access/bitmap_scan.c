/* Runs a bitmap scan as the union of its index searches.
 *
 * A bitmap holds no rows here: each of its blocks is the number of a search. The table's scan runs these one after the
 * other, and skips a row whose key lies in an earlier one. So it needs no memory for the rows. The searches of
 * GIN indexes come last, and run as one (candidates.h).
 *
 * Such bitmaps can't be intersected. The planner never tries, because planner.c lets it gain nothing by that.
 */

#include "bitmap_scan.h"

#include "../format/index_entries.h"
#include "../format/terms.h"
#include "../scan/candidates.h"
#include "../scan/cell_search.h"
#include "../scan/entry_checks.h"
#include "../scan/lapses.h"
#include "../scan/prefetch.h"
#include "../scan/skip_scans.h"
#include "appends.h"
#include "look_ahead.h"

#include "utils/memutils.h"

typedef struct {
    MemoryContext memory;
    IndexLayout *layout;
    Search search;
    TermQuery query;        /* Replaces the search for a GIN index. */
    CellQuery *cells;       /* Replaces it for an index of cells. */
    AttrNumber brin_column; /* The column that a search of a BRIN index reads, or 0. */
} Branch;

/* The offered searches, by number. A scan leaves NULL for those that it takes. */
static List *offered;

void bitmap_scan_add(IndexScanDesc scan, TIDBitmap *bitmap) {
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB branch", ALLOCSET_SMALL_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    IndexLayout *layout = layout_of_index(scan->indexRelation);
    /* A bitmap needs no order, so the constraint's own keys can stand in for order entries that have lapsed. */
    if (layout->order && !layout->order->has_other_weights)
        layout = search_layout(layout, scan->keyData, scan->numberOfKeys);
    Branch *branch = palloc_object(Branch);
    *branch = (Branch){.memory = memory, .layout = layout};
    if (layout->may_lapse) lapse_check(scan->indexRelation, layout, view_of(scan->xs_snapshot));
    if (layout->gin) branch->query = term_query_of(layout, scan->keyData, scan->numberOfKeys);
    else if (layout->boxes) branch->cells = cell_query_of(layout, scan->keyData, scan->numberOfKeys);
    else branch->search = search_for(layout, scan->keyData, scan->numberOfKeys);
    /* Only a bound within a run needs the sort, to find the keys beyond it. */
    if (branch->search.sorting && !branch->search.sorting->edges) branch->search.sorting = NULL;
    if (layout->format == FORMAT_BRIN && scan->numberOfKeys > 0) branch->brin_column = scan->keyData->sk_attno;
    MemoryContextSwitchTo(TopTransactionContext);
    offered = lappend(offered, branch);
    MemoryContextSwitchTo(caller);
    tbm_add_page(bitmap, list_length(offered) - 1);
}

/* The executor offers a search for each value of a list. As one branch they share their requests, and no row is
 * compared with each earlier value. */
static bool joins_last_branch(TableScan *scan, Branch *branch) {
    Branch *last = scan->branches ? llast(scan->branches) : NULL;
    if (!last || !branch->brin_column || last->brin_column != branch->brin_column || last->layout != branch->layout ||
        last->search.count == 0)
        return false;
    Search *search = &last->search;
    if (branch->search.count > 0) {
        if ((search->count & (search->count - 1)) == 0)
            search->spans = repalloc_array(search->spans, Span, 2 * search->count);
        search->spans[search->count++] = span_copy(last->memory, branch->search.spans[0]);
    }
    MemoryContextDelete(branch->memory);
    return true;
}

static void take_branch(TableScan *scan, Branch *branch) {
    if (joins_last_branch(scan, branch)) return;
    if (!branch->layout->gin) {
        scan->branches = lappend(scan->branches, branch);
        return;
    }
    if (!scan->candidates) scan->candidates = candidates_create(scan->base.rs_rd, scan->base.rs_snapshot);
    candidates_add(scan->candidates, branch->query, branch->memory);
}

static void take_branches(TableScan *scan) {
    MemoryContext caller = MemoryContextSwitchTo(scan->cursor->memory);
    TBMIterateResult block;
    while (tbm_iterate(&scan->base.st.rs_tbmiterator, &block)) {
        ListCell *place = list_nth_cell(offered, block.blockno);
        Assert(lfirst(place));
        take_branch(scan, lfirst(place));
        lfirst(place) = NULL;
    }
    while (offered && !llast(offered)) offered = list_delete_last(offered);
    foreach_ptr(Branch, branch, scan->branches) {
        Search *search = &branch->search;
        if (branch->brin_column && search->count > 1) search->count = spans_join_overlaps(search->spans, search->count);
    }
    MemoryContextSwitchTo(caller);
}

/* Whether the search of a BRIN index finds the row that has these entries in it. */
static bool brin_finds(const Branch *branch, ReadView view, Keys terms) {
    for (int i = 0; i < terms.count; i++) {
        if (search_span_of(&branch->search, terms.keys[i]) >= 0)
            return !branch->layout->may_drift || transaction_get_one(view, terms.keys[i]).data;
    }
    return false;
}

static bool was_found_before(TableScan *scan, Row row) {
    if (scan->branch == 0) return false;
    scratch_begin();
    TupleTableSlot *slot = row_slot(scan->base.rs_rd, row.value);
    IndexLayout *layout = NULL;
    Pair entry = {0};
    Keys terms = {0};
    bool is_found = false;
    for (int i = 0; i < scan->branch && !is_found; i++) {
        Branch *earlier = list_nth(scan->branches, i);
        bool is_brin = earlier->layout->format == FORMAT_BRIN;
        if (earlier->layout != layout) {
            layout = earlier->layout;
            if (is_brin) terms = terms_of_row(layout, slot, row.key);
            else entry = entry_of_slot(layout, slot, row.key);
        }
        if (is_brin) {
            is_found = brin_finds(earlier, scan->cursor->view, terms);
            continue;
        }
        if (!entry.key.data) continue;
        is_found = earlier->cells ? cell_query_admits_entry(earlier->cells, entry)
                                  : search_span_of(&earlier->search, entry.key) >= 0 &&
                                        skip_scan_finds(earlier->search.skip_scan, entry.key) &&
                                        runs_keep(&earlier->search, entry.key);
        if (is_found && layout->may_drift) is_found = entry_exists(scan->base.rs_rd, layout, scan->cursor->view, row);
    }
    scratch_end();
    return is_found;
}

static void start_branch(TableScan *scan) {
    Branch *branch = list_nth(scan->branches, scan->branch);
    MemoryContext caller = MemoryContextSwitchTo(scan->cursor->search_memory);
    ReadView view = view_of(scan->base.rs_snapshot);
    if (branch->cells) cursor_start_source(scan->cursor, view, cell_search_begin(branch->cells, view));
    else cursor_start(scan->cursor, view, branch->search, branch->layout->has_entries);
    look_ahead_for_search(scan->cursor);
    if (scan->branch == 0) append_scans_fetch(scan->cursor);
    MemoryContextSwitchTo(caller);
}

bool bitmap_scan_step(TableScan *scan, bool *needs_test) {
    *needs_test = true;
    if (!scan->branches && !scan->candidates) take_branches(scan);
    for (; scan->branch < list_length(scan->branches); scan->branch++) {
        if (!scan->cursor->view.moment) start_branch(scan);
        for (const Row *row; (row = cursor_step(scan->cursor, ForwardScanDirection));) {
            if (entry_is_skipped(scan->cursor, ((Branch *)list_nth(scan->branches, scan->branch))->layout)) continue;
            if (!was_found_before(scan, *row)) return true;
        }
        cursor_reset(scan->cursor);
    }
    while (scan->candidates && candidates_step(scan->candidates, scan->cursor)) {
        if (was_found_before(scan, *scan->cursor->current)) continue;
        *needs_test = !candidates_prove(scan->candidates, scan->cursor);
        return true;
    }
    return false;
}

void bitmap_scan_reset(TableScan *scan) {
    foreach_ptr(Branch, branch, scan->branches) MemoryContextDelete(branch->memory);
    list_free(scan->branches);
    scan->branches = NIL;
    scan->branch = 0;
    if (scan->candidates) candidates_free(scan->candidates);
    scan->candidates = NULL;
}

void bitmap_scan_end(void) { offered = NIL; }
