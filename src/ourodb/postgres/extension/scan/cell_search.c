/* Treats the grid as a GiST tree that is never stored.
 *
 * For each group in use, the search halves the cells that its query admits, until there would be too many. It then reads
 * the spans of this *covering*, and tests each entry's box. A covering is coarse at its edge. If a dense place lies there,
 * the search notices that it rejects most of a page, and covers the rest of that cell anew.
 */

#include "cell_search.h"

#include "../base/activity.h"
#include "../format/index_entries.h"

#include "miscadmin.h"
#include "utils/memutils.h"

/* Adjacent cells of one depth. */
typedef struct {
    GroupRest rest;
    int depth;
    int page_rows;
    bool is_prefetched;
} CellRun;

typedef struct {
    EntrySource source;
    const CellQuery *query;
    ReadView view;
    MemoryContext memory;
    GroupScan groups;
    List *runs; /* The last is read next. */
} CellSearch;

static void free_span(Span span) {
    pfree((char *)span.first.data);
    pfree((char *)span.end.data);
}

/* Schedules the part of a span that lies in the rest of a group. */
static void push_run(CellSearch *search, GroupRest rest, Span span, int depth, int page_rows) {
    span = span_intersection(span, rest.span);
    if (span_is_empty(span)) return;
    MemoryContext caller = MemoryContextSwitchTo(search->memory);
    CellRun *run = palloc_object(CellRun);
    *run =
        (CellRun){{bytes_copy(search->memory, rest.group), span_copy(search->memory, span)}, depth, page_rows, false};
    search->runs = lappend(search->runs, run);
    MemoryContextSwitchTo(caller);
}

/* Replaces the first cell by its covering, and returns the count of these cells. They ascend. */
static int refine(const CellQuery *query, int level, Cell *cells) {
    const BoxColumn *column = query->layout->boxes;
    int count_max = column->axes == AXES_MAX ? COVERING_CELLS_MAX : COVERING_CELLS_MAX / 2;
    int count = 1;
    while (query->tests_boxes && count > 0 && !cell_is_finest(column, cells, level)) {
        Cell halves[COVERING_CELLS_MAX];
        int half_count = 0;
        for (int i = 0; i < 2 * count; i++) {
            Cell half = cell_half(column, &cells[i / 2], i % 2);
            Box box = cell_box(column, &half, level);
            if (!cell_query_admits_box(query, &box)) continue;
            if (half_count == count_max) return count;
            halves[half_count++] = half;
        }
        count = half_count;
        memcpy(cells, halves, count * sizeof(Cell));
    }
    return count;
}

static void push_covering(CellSearch *search, GroupRest rest, Cell cell) {
    Cell cells[COVERING_CELLS_MAX] = {cell};
    int count = refine(search->query, cells_level_of(rest.group), cells);
    if (count == 0) return;
    Span run = cell_span(&cells[count - 1], rest.group);
    for (int i = count - 2; i >= 0; i--) {
        Span span = cell_span(&cells[i], rest.group);
        if (bytes_equal(span.end, run.first)) span.end = run.end;
        else push_run(search, rest, run, cells->depth, FIRST_PAGE_ROWS);
        run = span;
    }
    push_run(search, rest, run, cells->depth, FIRST_PAGE_ROWS);
}

/* Moves the entries that may match to the front, and counts them. */
static int keep_admitted(const CellQuery *query, Pair *entries, int count) {
    int kept = 0;
    for (int i = 0; i < count; i++) {
        if (cell_query_admits_entry(query, entries[i])) entries[kept++] = entries[i];
    }
    return kept;
}

static int read_groups(CellSearch *search, Pair **entries) {
    Span former = search->groups.rest;
    GroupRest skipped;
    int count = cell_query_read_groups(search->query, search->view, &search->groups, entries, &skipped);
    if (skipped.group.data) push_covering(search, skipped, (Cell){0});
    search->groups.rest = span_copy(search->memory, search->groups.rest);
    free_span(former);
    return keep_admitted(search->query, *entries, count);
}

/* Where the cache lacks one run, it will lack the others too. One request fetches them. */
static void prefetch_runs(CellSearch *search) {
    Batch batch = {0};
    foreach_ptr(CellRun, run, search->runs) {
        if (!run->is_prefetched) batch_add(&batch, (Search){&run->rest.span, .count = 1});
        run->is_prefetched = true;
    }
    if (batch.count > 1) batch_fetch(batch, search->view.moment, NULL);
}

/* Covers the cell of the last entry anew, and schedules the cells after it. False if the cell is too small for that. */
static bool narrow_run(CellSearch *search, GroupRest rest, int depth, Bytes last) {
    const BoxColumn *column = search->query->layout->boxes;
    Cell cell = cell_around(column, rest.group, last, depth);
    if (cell_is_finest(column, &cell, cells_level_of(rest.group))) return false;
    push_run(search, rest, (Span){cell_span(&cell, rest.group).end, rest.span.end}, depth, FIRST_PAGE_ROWS);
    push_covering(search, rest, cell);
    return true;
}

static int read_run(CellSearch *search, Pair **entries) {
    CellRun *run = llast(search->runs);
    search->runs = list_delete_last(search->runs);
    GroupRest rest = run->rest;
    uint64 misses = cache_counts.misses;
    int count = transaction_scan(search->view, &rest.span, false, run->page_rows, entries);
    if (cache_counts.misses != misses) prefetch_runs(search);
    Bytes last = count > 0 ? (*entries)[count - 1].key : NO_BYTES;
    int kept = keep_admitted(search->query, *entries, count);
    bool is_wasteful = last.data && 4 * kept < count && !span_is_empty(rest.span);
    if (!is_wasteful || !narrow_run(search, rest, run->depth, last))
        push_run(search, rest, rest.span, run->depth, Min(PAGE_GROWTH * run->page_rows, PAGE_ROWS_MAX));
    free_span(run->rest.span);
    pfree((char *)run->rest.group.data);
    pfree(run);
    return kept;
}

static int read_entries(EntrySource *source, int wanted, Pair **entries, Row **rows) {
    CellSearch *search = (CellSearch *)source;
    MemoryContext caller = CurrentMemoryContext;
    int found = 0;
    *entries = palloc_object(Pair);
    while (found < wanted && (search->runs || !span_is_empty(search->groups.rest))) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        /* The runs of all levels share a request. Without pins there may be too many groups for that. */
        bool needs_groups = !search->runs || (search->query->is_pinned && !span_is_empty(search->groups.rest));
        Pair *page;
        int count = needs_groups ? read_groups(search, &page) : read_run(search, &page);
        *entries = repalloc_array(*entries, Pair, found + count);
        for (int i = 0; i < count; i++) {
            Bytes row = entry_without_payload(search->query->layout, page[i].value);
            (*entries)[found++] = (Pair){bytes_copy(caller, page[i].key), bytes_copy(caller, row)};
        }
        scratch_end();
    }
    return found;
}

EntrySource *cell_search_begin(const CellQuery *query, ReadView view) {
    CellSearch *search = palloc_object(CellSearch);
    GroupScan groups = {span_copy(CurrentMemoryContext, query->span), GROUP_HEAD_ROWS};
    *search = (CellSearch){{.read = read_entries}, query, view, CurrentMemoryContext, groups, NIL};
    return &search->source;
}

static List *add_span(List *spans, Span span) {
    if (span_is_empty(span)) return spans;
    if (spans && bytes_equal(((Span *)llast(spans))->end, span.first)) {
        ((Span *)llast(spans))->end = span.end;
        return spans;
    }
    return lappend(spans, memcpy(palloc_object(Span), &span, sizeof span));
}

List *cell_search_spans(const CellQuery *query, Levels levels) {
    Span rest = query->span;
    List *spans = NIL;
    /* The span of a query that pins all hashed columns begins with their bytes, and then its first level. */
    Bytes prefix = {rest.first.data, rest.first.length - 1};
    for (int level = query->first_level; query->is_pinned && level <= query->last_level; level++) {
        if (level >= LEVEL_OUTSIDE || !(levels >> (level - LEVEL_POINTS) & 1)) continue;
        Bytes group = bytes_join(prefix, (Bytes){&(char){level}, 1});
        spans = add_span(spans, (Span){rest.first, group});
        Cell cells[COVERING_CELLS_MAX] = {{0}};
        for (int i = 0, count = refine(query, level, cells); i < count; i++)
            spans = add_span(spans, cell_span(&cells[i], group));
        rest.first = span_under(group).end;
    }
    return add_span(spans, rest);
}
