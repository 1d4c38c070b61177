/* Sorts what the weights of an index leave open.
 *
 * A *run* is the entries that agree up to the end of a column's weights, such as those of "Eva", "eva" and "Éva". The
 * store has the runs in order, but each in the order of its bytes. So a page ends with a whole run, and is sorted in
 * memory.
 *
 * A run that fills a page goes through PostgreSQL's sort, which can use files. A single text that fills a page is not
 * read for that: its prefix stands in for its entries. When its turn comes, a further *level* reads them, with the runs
 * of the next weighed column. So the first rows of a common text cost a few pages.
 */

#include "runs.h"

#include "../format/keys.h"
#include "skip_scans.h"

#include "catalog/pg_operator.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/tuplesort.h"

/* The columns of the sort. The serial number keeps the entries of one text in their order. */
enum { SORT_TEXT, SORT_SERIAL, SORT_KEY, SORT_VALUE, SORT_COLUMNS };

typedef struct Level {
    struct Level *outer;
    MemoryContext memory;
    int position; /* The first weighed column in which its entries differ, or the count of the columns. */
    Span rest;
    Tuplesortstate *sort; /* The sort of a long run before the rest, or NULL. */
} Level;

struct Runs {
    MemoryContext memory;
    const IndexLayout *layout;
    ReadView view;
    bool is_backward;
    List *edges; /* With whole keys. */
    Search search;
    Level *level;
    TupleTableSlot *slot; /* For the sorts, or NULL. */
};

/* Whole groups of entries; or else the prefix of one group that is too long. */
typedef struct {
    Pair *entries;
    int count;
    Bytes long_group;
} Groups;

/* Gives the prefix that a group shares. */
typedef Bytes (*Grouping)(const IndexLayout *layout, Bytes key, int position);

static bool begins_with(Bytes key, Bytes prefix) {
    return key.length >= prefix.length && memcmp(key.data, prefix.data, prefix.length) == 0;
}

static void enter_level(Runs *runs, Span span, Bytes prefix, int fixed_count) {
    int position = layout_next_weighed(runs->layout, fixed_count);
    foreach_ptr(Edge, edge, runs->edges) {
        if (!begins_with(edge->key, prefix)) continue;
        Bytes run = key_through_weights(runs->layout, edge->key, position);
        span_narrow(&span, (Edge){run, edge->keeps_later, .includes = true});
    }
    MemoryContext memory = AllocSetContextCreate(runs->memory, "OuroDB level", ALLOCSET_SMALL_SIZES);
    Level *level = MemoryContextAlloc(memory, sizeof(Level));
    *level = (Level){runs->level, memory, position, span_copy(memory, span), NULL};
    runs->level = level;
}

static void leave_level(Runs *runs) {
    Level *level = runs->level;
    runs->level = level->outer;
    if (level->sort) tuplesort_end(level->sort);
    MemoryContextDelete(level->memory);
}

Runs *runs_open(MemoryContext parent, const Search *search, ReadView view, Span span, bool is_backward, Bytes after) {
    const Sorting *sorting = search->sorting;
    MemoryContext memory = AllocSetContextCreate(parent, "OuroDB runs", ALLOCSET_SMALL_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    Runs *runs = palloc_object(Runs);
    *runs = (Runs){.memory = memory, .layout = sorting->layout, .view = view, .is_backward = is_backward};
    runs->search = *search;
    Bytes pinned = key_through_value(runs->layout, span.first, sorting->pinned_count - 1);
    foreach_ptr(Edge, edge, sorting->edges)
        edges_add(&runs->edges, (Edge){bytes_join(pinned, edge->key), edge->keeps_later, edge->includes});
    if (after.data) edges_add(&runs->edges, (Edge){bytes_copy(memory, after), .keeps_later = !is_backward});
    enter_level(runs, span, pinned, sorting->pinned_count);
    MemoryContextSwitchTo(caller);
    return runs;
}

void runs_close(Runs *runs) {
    while (runs->level) leave_level(runs);
    MemoryContextDelete(runs->memory);
}

bool runs_have_ended(const Runs *runs) { return !runs->level; }

/* Whether the edges keep an entry's key, or may keep some entries under a prefix. */
static bool is_within_edges(const Runs *runs, Bytes key) {
    foreach_ptr(Edge, edge, runs->edges) {
        int order = key_compare(runs->layout, key, edge->key);
        if (order == 0 ? !edge->includes && key.length >= edge->key.length : (order > 0) != edge->keeps_later)
            return false;
    }
    return true;
}

static int compare_entries(const void *left, const void *right, void *argument) {
    const Runs *runs = argument;
    return key_compare(runs->layout, ((Pair *)(runs->is_backward ? right : left))->key,
                       ((Pair *)(runs->is_backward ? left : right))->key);
}

/* The last group may go on, so it returns to the rest; or the rest passes it, if it is the only one. */
static void end_with_whole_group(const Runs *runs, Groups *page, Span *rest, Grouping group_of) {
    Bytes last = group_of(runs->layout, page->entries[page->count - 1].key, runs->level->position);
    Span group = span_under(last);
    /* A skip scan may have read beyond it. */
    if ((runs->is_backward ? bytes_compare(rest->end, group.first) : bytes_compare(group.end, rest->first)) <= 0)
        return;
    while (page->count > 0 && begins_with(page->entries[page->count - 1].key, last)) page->count--;
    if (page->count == 0) page->long_group = last;
    if (runs->is_backward) rest->end = page->count > 0 ? group.end : group.first;
    else rest->first = page->count > 0 ? group.first : group.end;
}

/* `rest` has memory of its own, before and after. */
static Groups read_page(Runs *runs, Span *rest, int count, Grouping group_of) {
    CHECK_FOR_INTERRUPTS();
    bool has_groups = runs->level->position < runs->layout->column_count;
    Span span = span_copy(CurrentMemoryContext, *rest);
    Groups page = {0};
    page.count = skip_scan_read(&runs->search, runs->view, &span, runs->is_backward,
                                Min(count + has_groups, PAGE_ROWS_MAX), &page.entries);
    if (has_groups && page.count > 0 && !span_is_empty(span)) end_with_whole_group(runs, &page, &span, group_of);
    if (page.long_group.data && count < FIRST_PAGE_ROWS) return read_page(runs, rest, FIRST_PAGE_ROWS, group_of);
    MemoryContext memory = GetMemoryChunkContext((char *)rest->first.data);
    pfree((char *)rest->first.data);
    pfree((char *)rest->end.data);
    *rest = span_copy(memory, span);
    int kept = 0;
    for (int i = 0; i < page.count; i++) {
        if (is_within_edges(runs, page.entries[i].key)) page.entries[kept++] = page.entries[i];
    }
    page.count = kept;
    if (has_groups && kept > 1) qsort_arg(page.entries, kept, sizeof(Pair), compare_entries, runs);
    return page;
}

static void begin_sort(Runs *runs) {
    MemoryContext caller = MemoryContextSwitchTo(runs->memory);
    if (!runs->slot) {
        Oid types[SORT_COLUMNS] = {TEXTOID, INT8OID, BYTEAOID, BYTEAOID};
        TupleDesc columns = CreateTemplateTupleDesc(SORT_COLUMNS);
        for (int i = 0; i < SORT_COLUMNS; i++) TupleDescInitEntry(columns, i + 1, NULL, types[i], -1, 0);
        runs->slot = MakeSingleTupleTableSlot(columns, &TTSOpsMinimalTuple);
    }
    const KeyColumn *column = &runs->layout->columns[runs->level->position];
    Oid before = column->is_descending == runs->is_backward ? TextLessOperator : get_commutator(TextLessOperator);
    runs->level->sort =
        tuplesort_begin_heap(runs->slot->tts_tupleDescriptor, 2, (AttrNumber[]){SORT_TEXT + 1, SORT_SERIAL + 1},
                             (Oid[]){before, Int8LessOperator}, (Oid[]){column->collation, InvalidOid},
                             (bool[]){false, false}, work_mem, NULL, TUPLESORT_NONE);
    MemoryContextSwitchTo(caller);
}

static Datum datum_of(Bytes bytes) { return PointerGetDatum(cstring_to_text_with_len(bytes.data, bytes.length)); }

static void sort_entry(Runs *runs, Pair entry, int64 serial) {
    Datum values[SORT_COLUMNS] = {key_text_at(runs->layout, entry.key, runs->level->position), Int64GetDatum(serial),
                                  datum_of(entry.key), datum_of(entry.value)};
    MinimalTuple tuple = heap_form_minimal_tuple(runs->slot->tts_tupleDescriptor, values, (bool[SORT_COLUMNS]){0}, 0);
    tuplesort_puttupleslot(runs->level->sort, ExecStoreMinimalTuple(tuple, runs->slot, false));
}

static void sort_run(Runs *runs, Bytes run) {
    begin_sort(runs);
    Span rest = span_copy(CurrentMemoryContext, span_under(run));
    int64 serial = 0;
    for (int count = FIRST_PAGE_ROWS; !span_is_empty(rest);) {
        scratch_begin();
        Groups page = read_page(runs, &rest, count, key_through_value);
        for (int i = 0; i < page.count; i++) sort_entry(runs, page.entries[i], serial++);
        if (!page.long_group.data) count = Min(PAGE_GROWTH * count, PAGE_ROWS_MAX);
        else if (is_within_edges(runs, page.long_group)) sort_entry(runs, (Pair){page.long_group, {"", 0}}, serial++);
        scratch_end();
    }
    tuplesort_performsort(runs->level->sort);
}

static Bytes sorted_bytes(const Runs *runs, int column) {
    bytea *value = DatumGetByteaPP(slot_getattr(runs->slot, column + 1, &(bool){false}));
    return bytes_copy(CurrentMemoryContext, (Bytes){VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)});
}

static Groups take_sorted(Runs *runs, int count) {
    Level *level = runs->level;
    Groups page = {.entries = palloc_array(Pair, count)};
    while (page.count < count && runs->level == level) {
        if (!tuplesort_gettupleslot(level->sort, true, false, runs->slot, NULL)) {
            tuplesort_end(level->sort);
            level->sort = NULL;
            break;
        }
        Pair entry = {sorted_bytes(runs, SORT_KEY), sorted_bytes(runs, SORT_VALUE)};
        if (entry.value.length > 0) page.entries[page.count++] = entry;
        else enter_level(runs, span_under(entry.key), entry.key, level->position + 1);
    }
    return page;
}

int runs_read(Runs *runs, int count, Pair **entries) {
    Level *level = runs->level;
    Groups page = {0};
    if (level->sort) page = take_sorted(runs, count);
    else if (!span_is_empty(level->rest)) page = read_page(runs, &level->rest, count, key_through_weights);
    if (page.long_group.data) sort_run(runs, page.long_group);
    while (runs->level && !runs->level->sort && span_is_empty(runs->level->rest)) leave_level(runs);
    *entries = page.entries;
    return page.count;
}
