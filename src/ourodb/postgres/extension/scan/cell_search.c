/* Treats the grid as a GiST tree that is never stored.
 *
 * For each group in use, the search halves the cells that its query admits, until there would be too many. It then reads
 * the spans of this *covering*, and tests each entry's box. A covering is coarse at its edge. If a dense place lies there,
 * the search notices that it rejects most of a page, and covers the rest of that cell anew. Extents need no covering:
 * they have one span in each group (windows.h).
 *
 * A search of (room, during) by the period alone has groups for each room. A skip scan learns of each group only from the
 * page after the one before, which would take a request for each room. But hashes are spread evenly, so the search cuts
 * the rest of its span into parts, and runs a skip scan in each. Their pages share requests, and so do the groups' spans.
 */

#include "cell_search.h"

#include "../base/activity.h"
#include "../format/index_entries.h"

#include "miscadmin.h"
#include "utils/memutils.h"

enum { SCAN_PARTS = 4 };

/* Adjacent cells of one depth, or a window's span. */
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
    List *scans; /* GroupScans. In both lists, the last is read next. */
    List *runs;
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
    const CellQuery *query = search->query;
    if (class_has_extents(query->layout->boxes->class)) {
        push_run(search, rest, window_span(&query->window, query->layout->boxes, rest.group), 0, FIRST_PAGE_ROWS);
        return;
    }
    Cell cells[COVERING_CELLS_MAX] = {cell};
    int count = refine(query, cells_level_of(rest.group), cells);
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

static void push_scan(CellSearch *search, Span rest, int page_rows) {
    if (span_is_empty(rest)) return;
    MemoryContext caller = MemoryContextSwitchTo(search->memory);
    GroupScan *scan = palloc_object(GroupScan);
    *scan = (GroupScan){span_copy(search->memory, rest), page_rows};
    search->scans = lappend(search->scans, scan);
    MemoryContextSwitchTo(caller);
}

/* Gives the later parts of a scan that has skipped a group to new scans. Any column without a pin may be the one with many
 * values, so each is cut.
 */
static void divide_scan(CellSearch *search, GroupScan *scan, Bytes group) {
    const CellQuery *query = search->query;
    for (int i = 0, offset = SPACE_BYTES; i < query->layout->column_count; i++) {
        if (query->layout->columns[i].form != FORM_HASH) continue;
        Bytes end = scan->rest.end;
        for (int part = SCAN_PARTS - 1; part > 0 && !query->pins[i].data; part--) {
            Bytes cut = cells_key_towards(group, offset, end, (double)part / SCAN_PARTS);
            if (!span_has(scan->rest, cut)) continue;
            push_scan(search, (Span){cut, scan->rest.end}, scan->page_rows);
            scan->rest.end = cut;
        }
        offset += cells_first_column(bytes_from(group, offset)).length;
    }
}

/* How many of a list's spans share the next request. A search with all pins has few, and often needs only the first. */
static int count_next(const CellSearch *search, const List *waiting, int page_rows) {
    return search->query->is_pinned ? 1 : Min(list_length(waiting), Min(GROUP_SPANS_MAX, GROUP_ROWS_MAX / page_rows));
}

/* Reads a page of each span, and shrinks the spans. */
static Rows *read_pages(const CellSearch *search, Span *spans, int count, int page_rows) {
    Rows *pages = palloc_array(Rows, count);
    if (count == 1) {
        pages->count = transaction_scan(search->view, spans, false, page_rows, &pages->rows);
        return pages;
    }
    Scanned *scanned = transaction_scan_each(search->view, spans, count, false, page_rows);
    for (int i = 0; i < count; i++) pages[i].count = scanned_take(scanned[i], &spans[i], false, &pages[i].rows);
    return pages;
}

/* Adds the entries that may match, and counts them. */
static int keep_admitted(const CellQuery *query, Rows page, Rows *kept) {
    int before = kept->count;
    for (int i = 0; i < page.count; i++) {
        if (cell_query_admits_entry(query, page.rows[i])) rows_add(kept, page.rows[i]);
    }
    return kept->count - before;
}

static void read_groups(CellSearch *search, Rows *kept) {
    int page_rows = ((GroupScan *)llast(search->scans))->page_rows;
    int count = count_next(search, search->scans, page_rows);
    Span *spans = palloc_array(Span, count);
    for (int i = 0; i < count; i++) {
        GroupScan *scan = llast(search->scans);
        search->scans = list_delete_last(search->scans);
        spans[i] = span_copy(CurrentMemoryContext, scan->rest);
        free_span(scan->rest);
        pfree(scan);
    }
    Rows *pages = read_pages(search, spans, count, page_rows);
    for (int i = 0; i < count; i++) {
        keep_admitted(search->query, pages[i], kept);
        GroupScan scan = {spans[i], page_rows};
        GroupRest skipped = cell_query_skip_group(search->query, &scan, pages[i].rows, pages[i].count);
        if (skipped.group.data && !span_is_empty(skipped.span)) push_covering(search, skipped, (Cell){0});
        if (skipped.group.data && list_length(search->scans) + count - i < GROUP_SPANS_MAX)
            divide_scan(search, &scan, skipped.group);
        push_scan(search, scan.rest, scan.page_rows);
    }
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

/* Schedules the rest of a run whose page has had few matches. Many extents may lie just beside a window, where no seek gets
 * past them. So their pages still grow, if slowly.
 */
static void leave_waste(CellSearch *search, CellRun run, Pair last) {
    const CellQuery *query = search->query;
    const BoxColumn *column = query->layout->boxes;
    if (class_has_extents(column->class)) {
        Assert(cells_level_of(run.rest.group) < LEVEL_OUTSIDE);
        Bytes next = window_seek(&query->window, column, run.rest.group, cells_extent_of(query->layout, last));
        push_run(search, run.rest, (Span){next, run.rest.span.end}, 0,
                 Min(run.page_rows + GROUP_HEAD_ROWS, PAGE_ROWS_MAX));
    } else if (!narrow_run(search, run.rest, run.depth, last.key)) {
        push_run(search, run.rest, run.rest.span, run.depth, Min(PAGE_GROWTH * run.page_rows, PAGE_ROWS_MAX));
    }
}

/* Takes the last run from the list, as a copy in the current memory context. */
static CellRun pop_run(CellSearch *search) {
    CellRun *last = llast(search->runs), run = *last;
    search->runs = list_delete_last(search->runs);
    run.rest = (GroupRest){bytes_copy(CurrentMemoryContext, last->rest.group),
                           span_copy(CurrentMemoryContext, last->rest.span)};
    free_span(last->rest.span);
    pfree((char *)last->rest.group.data);
    pfree(last);
    return run;
}

static void read_runs(CellSearch *search, Rows *kept) {
    int page_rows = ((CellRun *)llast(search->runs))->page_rows;
    int count = count_next(search, search->runs, page_rows);
    CellRun *runs = palloc_array(CellRun, count);
    Span *spans = palloc_array(Span, count);
    for (int i = 0; i < count; i++) {
        runs[i] = pop_run(search);
        spans[i] = runs[i].rest.span;
    }
    uint64 misses = cache_counts.misses;
    Rows *pages = read_pages(search, spans, count, page_rows);
    if (search->query->is_pinned && cache_counts.misses != misses) prefetch_runs(search);
    for (int i = 0; i < count; i++) {
        CellRun run = {{runs[i].rest.group, spans[i]}, runs[i].depth, .page_rows = page_rows};
        bool is_wasteful = 4 * keep_admitted(search->query, pages[i], kept) < pages[i].count;
        if (is_wasteful && !span_is_empty(spans[i])) leave_waste(search, run, pages[i].rows[pages[i].count - 1]);
        else push_run(search, run.rest, spans[i], run.depth, Min(PAGE_GROWTH * page_rows, PAGE_ROWS_MAX));
    }
}

static int read_entries(EntrySource *source, int wanted, Pair **entries, Row **rows) {
    CellSearch *search = (CellSearch *)source;
    MemoryContext caller = CurrentMemoryContext;
    int found = 0;
    *entries = palloc_object(Pair);
    while (found < wanted && (search->runs || search->scans)) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Rows kept = {0};
        /* The runs wait until they can share a request. */
        if (search->scans && (search->query->is_pinned || list_length(search->runs) < GROUP_SPANS_MAX))
            read_groups(search, &kept);
        else read_runs(search, &kept);
        *entries = repalloc_array(*entries, Pair, found + kept.count);
        for (int i = 0; i < kept.count; i++) {
            Bytes row = entry_without_payload(search->query->layout, kept.rows[i].value);
            (*entries)[found++] = (Pair){bytes_copy(caller, kept.rows[i].key), bytes_copy(caller, row)};
        }
        scratch_end();
    }
    return found;
}

EntrySource *cell_search_begin(const CellQuery *query, ReadView view) {
    CellSearch *search = palloc_object(CellSearch);
    *search = (CellSearch){{.read = read_entries}, query, view, .memory = CurrentMemoryContext};
    push_scan(search, query->span, GROUP_HEAD_ROWS);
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

/* Bookings often follow each other, and each would find its exact span missing from the cache. Under && a cell holds only a
 * few ranges, so a constraint reads it to its end.
 */
static List *add_covering(List *spans, const CellQuery *query, Bytes group) {
    const BoxColumn *column = query->layout->boxes;
    if (cells_forbid_overlaps(query->layout))
        return add_span(spans, window_span_rounded(&query->window, column, group));
    if (class_has_extents(column->class)) return add_span(spans, window_span(&query->window, column, group));
    Cell cells[COVERING_CELLS_MAX] = {{0}};
    for (int i = 0, count = refine(query, cells_level_of(group), cells); i < count; i++)
        spans = add_span(spans, cell_span(&cells[i], group));
    return spans;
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
        spans = add_covering(spans, query, group);
        rest.first = span_under(group).end;
    }
    return add_span(spans, rest);
}
