/* Sorts what the bytes of an index leave open.
 *
 * A *run* is the entries that agree up to an unsorted part (scalars.h), such as those of "Eva", "eva" and "Éva", whose
 * weights are equal. The store has the runs in order, but each in the order of its bytes. So a page ends with a whole
 * run, and is sorted in memory.
 *
 * A run that fills a page goes through PostgreSQL's sort, which can use files. A single text or label that fills a page
 * is not read for that: its prefix *stands in* for its entries. When its turn comes, a further *level* reads them, with
 * the runs of the next unsorted part. So the first rows of a common text cost a few pages.
 *
 * Where a value was cut, only its row has enough to compare it.
 */

#include "runs.h"

#include "../format/keys.h"
#include "skip_scans.h"

#include "access/genam.h"
#include "access/nbtree.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_operator.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"
#include "utils/tuplesort.h"
#include "utils/typcache.h"

/* The columns of the sort. The serial number keeps the entries of one value in their order. */
enum { SORT_PART, SORT_SERIAL, SORT_KEY, SORT_VALUE, SORT_COLUMNS };

typedef struct Level {
    struct Level *outer;
    MemoryContext memory;
    int offset; /* The length of the prefix that its entries share. */
    Span rest;
    int page_rows_max;
    Tuplesortstate *sort; /* The sort of a long run before the rest, or NULL; and its slot. */
    TupleTableSlot *slot;
} Level;

struct Runs {
    MemoryContext memory;
    Relation table;
    IndexLayout *layout;
    ReadView view;
    bool is_backward;
    List *edges; /* With whole keys. */
    Search search;
    Level *level;
};

/* Whole groups of entries; or else the prefix of one group that is too long, and one of its entries. */
typedef struct {
    Pair *entries;
    int count;
    Bytes long_group;
    Pair sample;
} Groups;

/* The entries of a group agree up to the start of their next unsorted part, or up to its end. */
typedef enum { BY_RUNS, BY_VALUES } Grouping;

static bool begins_with(Bytes key, Bytes prefix) {
    return key.length >= prefix.length && memcmp(key.data, prefix.data, prefix.length) == 0;
}

static void enter_level(Runs *runs, Span span, Bytes prefix) {
    foreach_ptr(Edge, edge, runs->edges) {
        if (!begins_with(edge->key, prefix)) continue;
        Unsorted part = key_find_unsorted(runs->layout, edge->key, prefix.length);
        span_narrow(&span,
                    part.kind ? (Edge){{edge->key.data, part.start}, edge->keeps_later, .includes = true} : *edge);
    }
    MemoryContext memory = AllocSetContextCreate(runs->memory, "OuroDB level", ALLOCSET_SMALL_SIZES);
    Level *level = MemoryContextAlloc(memory, sizeof(Level));
    *level = (Level){runs->level, memory, prefix.length, .rest = span_copy(memory, span)};
    /* A bound within a long run narrows only a deeper level. A large first page would read that run for nothing. */
    level->page_rows_max = runs->edges ? FIRST_PAGE_ROWS : PAGE_ROWS_MAX;
    runs->level = level;
}

static void end_sort(Level *level) {
    if (!level->sort) return;
    tuplesort_end(level->sort);
    TupleDesc columns = level->slot->tts_tupleDescriptor;
    ExecDropSingleTupleTableSlot(level->slot);
    FreeTupleDesc(columns);
    level->sort = NULL;
}

static void leave_level(Runs *runs) {
    Level *level = runs->level;
    runs->level = level->outer;
    end_sort(level);
    MemoryContextDelete(level->memory);
}

Runs *runs_open(MemoryContext parent, Relation table, const Search *search, ReadView view, Span span, bool is_backward,
                Pair after) {
    const Sorting *sorting = search->sorting;
    MemoryContext memory = AllocSetContextCreate(parent, "OuroDB runs", ALLOCSET_SMALL_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    Runs *runs = palloc_object(Runs);
    *runs =
        (Runs){.memory = memory, .table = table, .layout = sorting->layout, .view = view, .is_backward = is_backward};
    runs->search = *search;
    Bytes pinned = key_through_value(runs->layout, span.first, sorting->pinned_count - 1);
    foreach_ptr(Edge, edge, sorting->edges)
        edges_add(&runs->edges, (Edge){bytes_join(pinned, edge->key), edge->keeps_later, .includes = edge->includes});
    if (after.key.data)
        edges_add(&runs->edges, (Edge){bytes_copy(memory, after.key), .keeps_later = !is_backward,
                                       .value = bytes_copy(memory, after.value)});
    enter_level(runs, span, pinned);
    MemoryContextSwitchTo(caller);
    return runs;
}

void runs_close(Runs *runs) {
    while (runs->level) leave_level(runs);
    MemoryContextDelete(runs->memory);
}

bool runs_have_ended(const Runs *runs) { return !runs->level; }

/* A column's whole value in the row of an entry, in the current context. It is null if the entry has outlived that row
 * or its values, which the cursor will notice.
 */
static NullableDatum whole_value(const Runs *runs, Bytes entry_value, int position) {
    MemoryContext caller = CurrentMemoryContext;
    NullableDatum whole = {.isnull = true};
    scratch_begin();
    Bytes row = runs->layout->holds_rows
                    ? entry_value
                    : transaction_get_one(runs->view, bytes_join(relation_space(runs->table), entry_value));
    IndexValues own;
    if (row.length > 0 && layout_values(runs->layout, row_slot(runs->table, row), &own) && !own.nulls[position]) {
        struct varlena *value = PG_DETOAST_DATUM(own.values[position]);
        whole =
            (NullableDatum){PointerGetDatum(bytes_copy(caller, (Bytes){(char *)value, VARSIZE(value)}).data), false};
    }
    scratch_end();
    return whole;
}

static Oid operator_of(const KeyColumn *column, int position, StrategyNumber strategy) {
    Relation index = index_open(column->index, NoLock);
    Oid operator = get_opfamily_member(index->rd_opfamily[position], column->type, column->type, strategy);
    index_close(index, NoLock);
    return operator;
}

static int compare_by_rows(const Runs *runs, const KeyColumn *column, Bytes left, Bytes right) {
    int position = column - runs->layout->columns;
    scratch_begin();
    NullableDatum one = whole_value(runs, left, position), other = whole_value(runs, right, position);
    SortSupportData order = {.ssup_cxt = CurrentMemoryContext, .ssup_collation = column->collation};
    PrepareSortSupportFromOrderingOp(operator_of(column, position, BTLessStrategyNumber), &order);
    order.ssup_reverse = column->is_descending;
    int sign = ApplySortComparator(one.value, one.isnull, other.value, other.isnull, &order);
    scratch_end();
    return sign;
}

/* Whether an edge keeps a key that compares so with it, or may keep some entries under that key as a prefix. */
static bool edge_keeps(const Edge *edge, Bytes key, int sign) {
    return sign == 0 ? edge->includes || key.length < edge->key.length : (sign > 0) == edge->keeps_later;
}

/* A condition's bound has no row. If only rows can tell, the executor's test of the condition decides. */
static bool is_within_edges(const Runs *runs, Pair entry) {
    foreach_ptr(Edge, edge, runs->edges) {
        KeyOrder order = key_compare(runs->layout, entry.key, edge->key);
        if (order.cut_column && !edge->value.data) continue;
        if (order.cut_column) order.sign = compare_by_rows(runs, order.cut_column, entry.value, edge->value);
        if (!edge_keeps(edge, entry.key, order.sign)) return false;
    }
    return true;
}

bool runs_keep(const Search *search, Bytes key) {
    const Sorting *sorting = search->sorting;
    foreach_ptr(Edge, edge, sorting ? sorting->edges : NIL) {
        Edge whole = *edge;
        whole.key = bytes_join(key_through_value(sorting->layout, key, sorting->pinned_count - 1), edge->key);
        KeyOrder order = key_compare(sorting->layout, key, whole.key);
        if (!order.cut_column && !edge_keeps(&whole, key, order.sign)) return false;
    }
    return true;
}

static int compare_entries(const void *left, const void *right, void *argument) {
    const Runs *runs = argument;
    const Pair *one = runs->is_backward ? right : left, *other = runs->is_backward ? left : right;
    KeyOrder order = key_compare(runs->layout, one->key, other->key);
    return order.cut_column ? compare_by_rows(runs, order.cut_column, one->value, other->value) : order.sign;
}

/* The last group may go on, so it returns to the rest; or the rest passes it, if it is the only one. */
static void end_with_whole_group(const Runs *runs, Groups *page, Span *rest, Grouping grouping) {
    Pair sample = page->entries[page->count - 1];
    Unsorted part = key_find_unsorted(runs->layout, sample.key, runs->level->offset);
    if (!part.kind) return;
    Bytes last = {sample.key.data, grouping == BY_RUNS ? part.start : part.end};
    Span group = span_under(last);
    /* A skip scan may have read beyond it. */
    if ((runs->is_backward ? bytes_compare(rest->end, group.first) : bytes_compare(group.end, rest->first)) <= 0)
        return;
    while (page->count > 0 && begins_with(page->entries[page->count - 1].key, last)) page->count--;
    if (page->count == 0) *page = (Groups){page->entries, .long_group = last, .sample = sample};
    if (runs->is_backward) rest->end = page->count > 0 ? group.end : group.first;
    else rest->first = page->count > 0 ? group.first : group.end;
}

/* `rest` has memory of its own, before and after. */
static Groups read_page(Runs *runs, Span *rest, int count, Grouping grouping) {
    CHECK_FOR_INTERRUPTS();
    Span span = span_copy(CurrentMemoryContext, *rest);
    Groups page = {0};
    page.count = skip_scan_read(&runs->search, runs->view, &span, runs->is_backward, Min(count + 1, PAGE_ROWS_MAX),
                                &page.entries);
    if (page.count > 0 && !span_is_empty(span)) end_with_whole_group(runs, &page, &span, grouping);
    if (page.long_group.data && count < FIRST_PAGE_ROWS) return read_page(runs, rest, FIRST_PAGE_ROWS, grouping);
    MemoryContext memory = GetMemoryChunkContext((char *)rest->first.data);
    pfree((char *)rest->first.data);
    pfree((char *)rest->end.data);
    *rest = span_copy(memory, span);
    int kept = 0;
    for (int i = 0; i < page.count; i++) {
        if (is_within_edges(runs, page.entries[i])) page.entries[kept++] = page.entries[i];
    }
    page.count = kept;
    if (kept > 1) qsort_arg(page.entries, kept, sizeof(Pair), compare_entries, runs);
    return page;
}

/* Begins the sort of a run, whose entries have their unsorted parts where this key has. */
static void begin_sort(Runs *runs, Bytes key, Unsorted part) {
    Level *level = runs->level;
    const KeyColumn *column = &runs->layout->columns[part.position];
    bool ascends = column->is_descending == runs->is_backward;
    Oid type = part.kind == UNSORTED_LABEL ? key_type_of_label(key_unsorted_value(runs->layout, key, part)) : TEXTOID;
    TypeCacheEntry *of_part = lookup_type_cache(type, TYPECACHE_LT_OPR | TYPECACHE_GT_OPR);
    Oid before = ascends ? of_part->lt_opr : of_part->gt_opr;
    /* Whole values have other types, but like a text each is a varlena. */
    if (part.kind == UNSORTED_CUT)
        before = operator_of(column, part.position, ascends ? BTLessStrategyNumber : BTGreaterStrategyNumber);
    MemoryContext caller = MemoryContextSwitchTo(level->memory);
    Oid types[SORT_COLUMNS] = {type, INT8OID, BYTEAOID, BYTEAOID};
    TupleDesc columns = CreateTemplateTupleDesc(SORT_COLUMNS);
    for (int i = 0; i < SORT_COLUMNS; i++) TupleDescInitEntry(columns, i + 1, NULL, types[i], -1, 0);
    level->slot = MakeSingleTupleTableSlot(columns, &TTSOpsMinimalTuple);
    level->sort = tuplesort_begin_heap(columns, 2, (AttrNumber[]){SORT_PART + 1, SORT_SERIAL + 1},
                                       (Oid[]){before, Int8LessOperator}, (Oid[]){column->collation, InvalidOid},
                                       (bool[]){false, false}, work_mem, NULL, TUPLESORT_NONE);
    MemoryContextSwitchTo(caller);
}

static Datum datum_of(Bytes bytes) { return PointerGetDatum(cstring_to_text_with_len(bytes.data, bytes.length)); }

/* A prefix that stands in for entries has an empty value. */
static void sort_entry(Level *level, NullableDatum by, Pair entry, int64 serial) {
    Datum values[SORT_COLUMNS] = {by.value, Int64GetDatum(serial), datum_of(entry.key), datum_of(entry.value)};
    MinimalTuple tuple =
        heap_form_minimal_tuple(level->slot->tts_tupleDescriptor, values, (bool[SORT_COLUMNS]){by.isnull}, 0);
    tuplesort_puttupleslot(level->sort, ExecStoreMinimalTuple(tuple, level->slot, false));
    ExecClearTuple(level->slot);
}

/* False if the run turns out to have a cut value, and the sort isn't by whole values. */
static bool sort_page(Runs *runs, Groups page, bool is_by_rows, int64 *serial) {
    bool has_stand_in = page.long_group.data && is_within_edges(runs, (Pair){page.long_group, page.sample.value});
    for (int i = 0; i < page.count + has_stand_in; i++) {
        Pair entry = has_stand_in ? page.sample : page.entries[i];
        Unsorted part = key_find_unsorted(runs->layout, entry.key, runs->level->offset);
        if (part.kind == UNSORTED_CUT && !is_by_rows) return false;
        NullableDatum by = is_by_rows ? whole_value(runs, entry.value, part.position)
                                      : (NullableDatum){key_unsorted_value(runs->layout, entry.key, part), false};
        sort_entry(runs->level, by, has_stand_in ? (Pair){page.long_group, {"", 0}} : entry, (*serial)++);
    }
    return true;
}

static bool read_into_sort(Runs *runs, Bytes run, bool is_by_rows) {
    Span rest = span_copy(CurrentMemoryContext, span_under(run));
    int64 serial = 0;
    bool is_fit = true;
    for (int count = FIRST_PAGE_ROWS; is_fit && !span_is_empty(rest);) {
        scratch_begin();
        Groups page = read_page(runs, &rest, count, BY_VALUES);
        is_fit = sort_page(runs, page, is_by_rows, &serial);
        count = page.long_group.data ? FIRST_PAGE_ROWS : Min(PAGE_GROWTH * count, PAGE_ROWS_MAX);
        scratch_end();
    }
    return is_fit;
}

/* The catalog knows an enum's labels, so the run needn't be read to find them. But each label that the scan passes costs
 * a request, even without entries. So this is only for a run that is a whole span.
 */
static void sort_labels(Runs *runs, Bytes key, Unsorted part) {
    KeyColumn *column = &runs->layout->columns[part.position];
    Bytes pinned = key_through_value(runs->layout, key, part.position - 1);
    Oid type = key_type_of_label(key_unsorted_value(runs->layout, key, part));
    CatCList *labels = SearchSysCacheList1(ENUMTYPOIDNAME, ObjectIdGetDatum(type));
    for (int i = 0; i < labels->n_members; i++) {
        Datum label = ObjectIdGetDatum(((Form_pg_enum)GETSTRUCT(&labels->members[i]->tuple))->oid);
        Pair stand_in = {key_with_value(pinned, column, ANYENUMOID, label), {"", 0}};
        if (is_within_edges(runs, stand_in)) sort_entry(runs->level, (NullableDatum){label, false}, stand_in, i);
    }
    ReleaseCatCacheList(labels);
}

static void sort_run(Runs *runs, Bytes run, Bytes key) {
    Unsorted part = key_find_unsorted(runs->layout, key, runs->level->offset);
    begin_sort(runs, key, part);
    if (part.kind == UNSORTED_LABEL && part.position == runs->search.sorting->pinned_count &&
        !runs->layout->columns[part.position].encoding) {
        sort_labels(runs, key, part);
    } else if (!read_into_sort(runs, run, part.kind == UNSORTED_CUT)) {
        end_sort(runs->level);
        part.kind = UNSORTED_CUT;
        begin_sort(runs, key, part);
        read_into_sort(runs, run, true);
    }
    tuplesort_performsort(runs->level->sort);
}

static Bytes sorted_bytes(const Level *level, int column) {
    bytea *value = DatumGetByteaPP(slot_getattr(level->slot, column + 1, &(bool){false}));
    return bytes_copy(CurrentMemoryContext, (Bytes){VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)});
}

static Groups take_sorted(Runs *runs, int count) {
    Level *level = runs->level;
    Groups page = {.entries = palloc_array(Pair, count)};
    while (page.count < count && runs->level == level) {
        if (!tuplesort_gettupleslot(level->sort, true, false, level->slot, NULL)) {
            end_sort(level);
            break;
        }
        Pair entry = {sorted_bytes(level, SORT_KEY), sorted_bytes(level, SORT_VALUE)};
        if (entry.value.length > 0) page.entries[page.count++] = entry;
        else enter_level(runs, span_under(entry.key), entry.key);
    }
    return page;
}

int runs_read(Runs *runs, int count, Pair **entries) {
    Level *level = runs->level;
    Groups page = {0};
    if (level->sort) page = take_sorted(runs, count);
    else if (!span_is_empty(level->rest))
        page = read_page(runs, &level->rest, Min(count, level->page_rows_max), BY_RUNS);
    if (page.count > 0) level->page_rows_max = Min(PAGE_GROWTH * level->page_rows_max, PAGE_ROWS_MAX);
    if (page.long_group.data) sort_run(runs, page.long_group, page.sample.key);
    while (runs->level && !runs->level->sort && span_is_empty(runs->level->rest)) leave_level(runs);
    *entries = page.entries;
    return page.count;
}
