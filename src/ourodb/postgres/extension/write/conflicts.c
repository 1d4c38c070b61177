/* Reads the entries that may conflict with a batch of new rows in one scan of many spans, and compares their rows.
 *
 * A batch is checked after the statement has gone on to later rows. PostgreSQL checks each row before it writes the next:
 * if one UPDATE turns 'a' into 'b' and then 'b' into 'c', the first change fails. So each search sees the buffer as it was
 * when its row was written.
 *
 * An index of cells has many levels (cells.c), and few of them have entries. So a search reads only the cells near its
 * value on the levels that are known to be in use, and the other levels whole. A page that shows a further level narrows
 * the rest of the scan.
 */

#include "conflicts.h"

#include "../format/index_entries.h"
#include "../format/index_formats.h"
#include "../format/keys.h"
#include "../scan/cell_search.h"
#include "../scan/entry_checks.h"
#include "../transaction/buffer.h"
#include "../transaction/cached_reads.h"
#include "../transaction/long_handles.h"

#include "access/nbtree.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

/* Where the entries lie that may conflict with a probe. */
typedef struct {
    Probe *probe;
    CellQuery *query; /* NULL unless the index has cells. */
    List *spans;
} Reach;

/* An entry within a probe's reach, whose row decides. */
typedef struct {
    Probe *probe;
    Bytes entry;
    Row row;
} Candidate;

/* Applications read the following messages, so they are PostgreSQL's. */
void report_duplicate(Relation table, Oid index, const Datum *values, const bool *nulls, bool is_building) {
    Relation opened = index_open(index, AccessShareLock);
    char *name = RelationGetRelationName(opened);
    char *key = BuildIndexValueDescription(opened, values, nulls);
    if (is_building)
        ereport(ERROR, errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("could not create unique index \"%s\"", name),
                key ? errdetail("Key %s is duplicated.", key) : errdetail("Duplicate keys exist."),
                errtableconstraint(table, name));
    ereport(ERROR, errcode(ERRCODE_UNIQUE_VIOLATION),
            errmsg("duplicate key value violates unique constraint \"%s\"", name),
            key ? errdetail("Key %s already exists.", key) : 0, errtableconstraint(table, name));
}

void report_conflict(Relation table, Relation index, const Probe *probe) {
    IndexLayout *layout = layout_of_index(index);
    const IndexValues *wanted = &probe->wanted;
    if (!layout->info->ii_ExclusionOps) report_duplicate(table, layout->index, wanted->values, wanted->nulls, false);
    IndexValues found;
    layout_values(layout, row_slot(table, probe->conflict.value), &found);
    char *name = RelationGetRelationName(index);
    char *key = BuildIndexValueDescription(index, wanted->values, wanted->nulls);
    char *other = BuildIndexValueDescription(index, found.values, found.nulls);
    ereport(ERROR, errcode(ERRCODE_EXCLUSION_VIOLATION),
            errmsg("conflicting key value violates exclusion constraint \"%s\"", name),
            key && other ? errdetail("Key %s conflicts with existing key %s.", key, other)
                         : errdetail("Key conflicts with existing key."),
            errtableconstraint(table, name));
}

static bool tells_rows_apart(const IndexLayout *layout) {
    for (int i = 0; i < layout->column_count; i++) {
        if (layout->columns[i].form != FORM_NOTHING) return true;
    }
    return layout->boxes && box_column_narrows(layout->boxes);
}

void conflicts_warn_of_scans(Relation index) {
    if (tells_rows_apart(layout_of_index(index))) return;
    ereport(WARNING, errcode(ERRCODE_WARNING),
            errmsg("OuroDB enforces the exclusion constraint \"%s\", but compares each new row with all others",
                   RelationGetRelationName(index)),
            errhint("For a large table, add a column that it compares with =, or use ranges, networks or places."));
}

static bool values_conflict(Relation index, const IndexLayout *layout, int position, Datum existing, Datum wanted) {
    Oid collation = layout->columns[position].collation;
    if (layout->info->ii_ExclusionOps)
        return DatumGetBool(
            OidFunctionCall2Coll(layout->info->ii_ExclusionProcs[position], collation, existing, wanted));
    FmgrInfo *compare = index_getprocinfo(index, position + 1, BTORDER_PROC);
    return DatumGetInt32(FunctionCall2Coll(compare, collation, wanted, existing)) == 0;
}

bool row_conflicts(Relation table, Relation index, Row row, const Datum *values, const bool *nulls) {
    IndexLayout *layout = layout_of_index(index);
    IndexValues own;
    if (!layout_values(layout, row_slot(table, row.value), &own)) return false;
    for (int i = 0; i < layout->column_count; i++) {
        if (nulls[i] != own.nulls[i]) return false;
        if (!nulls[i] && !values_conflict(index, layout, i, own.values[i], values[i])) return false;
    }
    return true;
}

static Reach reach_of(IndexLayout *layout, Probe *probe) {
    const IndexValues *wanted = &probe->wanted;
    if (!layout->boxes) {
        Span *span = palloc_object(Span);
        *span = span_under(key_of_values(layout, wanted->values, wanted->nulls));
        return (Reach){probe, NULL, list_make1(span)};
    }
    ScanKey conditions = palloc_array(ScanKeyData, layout->column_count);
    for (int i = 0; i < layout->column_count; i++)
        ScanKeyEntryInitialize(&conditions[i], 0, i + 1, layout->info->ii_ExclusionStrats[i], InvalidOid,
                               layout->columns[i].collation, layout->info->ii_ExclusionProcs[i], wanted->values[i]);
    return (Reach){probe, cell_query_of(layout, conditions, layout->column_count), NIL};
}

/* Returns the row that an entry names, without its value. It has no key if it can't conflict with the probe. */
static Row row_in_reach(Relation table, const IndexLayout *layout, const Reach *reach, Pair entry) {
    if (reach->query && !cell_query_admits_entry(reach->query, entry)) return (Row){0};
    Bytes key = bytes_join(relation_space(table), entry_without_payload(layout, entry.value));
    return bytes_equal(key, reach->probe->row_key) ? (Row){0} : (Row){.key = key};
}

/* Gives the candidates their rows: the buffer's as of their probes, or else the store's. */
static void fetch_rows(Relation table, List *candidates, Moment *moment) {
    Rows asked = {0};
    List *askers = NIL;
    foreach_ptr(Candidate, candidate, candidates) {
        Bytes key = candidate->row.key;
        BufferItem *item = buffer_find(key);
        Write *write = item_write_until(item, candidate->probe->last_write);
        /* An update has often locked the row already, and the lock has brought it. */
        bool is_held = item && item->grant && item->grant->mode >= LockTupleShare;
        if (write || is_held) candidate->row.value = write ? write->value : item->grant->stored;
        if (write || is_held || !space_may_store(buffer_space(key), key)) continue;
        rows_add(&asked, candidate->row);
        askers = lappend(askers, candidate);
    }
    for (int filled = 0; filled < asked.count;)
        filled += cached_get_some(moment, asked.rows + filled, asked.count - filled);
    foreach_ptr(Candidate, candidate, askers) {
        candidate->row = asked.rows[foreach_current_index(candidate)];
        if (row_long_count(candidate->row.value) > 0) handles_expect(table, candidate->row, *moment);
    }
}

/* A search of an exclusion constraint fails on an outdated entry, as a query does (entry_checks.c). */
static void check_entry(Relation table, IndexLayout *layout, const Candidate *candidate) {
    if (!layout->may_drift || !layout->info->ii_ExclusionOps) return;
    Row row = candidate->row;
    Bytes wanted = entry_of_slot(layout, row_slot(table, row.value), row.key).key;
    if (wanted.data && !bytes_equal(wanted, candidate->entry) &&
        !entry_exists(table, layout, view_of(SnapshotSelf), row))
        entry_report_outdated(layout);
}

/* Gives each probe the first of its candidates that conflicts, as a copy in `memory`. */
static void judge(Relation table, Relation index, List *candidates, Moment *moment, MemoryContext memory) {
    fetch_rows(table, candidates, moment);
    foreach_ptr(Candidate, candidate, candidates) {
        Probe *probe = candidate->probe;
        Row row = candidate->row;
        if (probe->conflict.value.data || row.value.length == 0) continue;
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        check_entry(table, layout_of_index(index), candidate);
        if (row_conflicts(table, index, row, probe->wanted.values, probe->wanted.nulls))
            probe->conflict = (Row){bytes_copy(memory, row.key), bytes_copy(memory, row.value)};
        scratch_end();
    }
}

static List *add_candidate(List *candidates, Probe *probe, Bytes entry, Row row) {
    if (!row.key.data) return candidates;
    Candidate *candidate = palloc_object(Candidate);
    *candidate = (Candidate){probe, entry, row};
    return lappend(candidates, candidate);
}

static int position_of(Scanned page, Bytes key) {
    int low = 0;
    for (int high = page.count; low < high;) {
        int middle = (low + high) / 2;
        if (bytes_compare(page.pairs[middle].key, key) < 0) low = middle + 1;
        else high = middle;
    }
    return low;
}

static List *add_stored(List *candidates, Relation table, const IndexLayout *layout, const Reach *reach, Scanned page) {
    foreach_ptr(Span, span, reach->spans) {
        for (int i = position_of(page, span->first); i < page.count && span_has(*span, page.pairs[i].key); i++) {
            Pair entry = page.pairs[i];
            if (item_write_until(buffer_find(entry.key), reach->probe->last_write)) continue;
            candidates = add_candidate(candidates, reach->probe, entry.key, row_in_reach(table, layout, reach, entry));
        }
    }
    return candidates;
}

/* If an index can't tell values apart, each entry of a page is a candidate for each probe. So this bounds their count. */
static void judge_page(Relation table, Relation index, const Reach *reaches, int count, Scanned page, Moment *moment,
                       MemoryContext memory) {
    for (int next = 0; next < count && page.count > 0;) {
        scratch_begin();
        List *candidates = NIL;
        for (; next < count && list_length(candidates) < PAGE_ROWS_MAX; next++) {
            if (reaches[next].probe->conflict.value.data) continue;
            candidates = add_stored(candidates, table, layout_of_index(index), &reaches[next], page);
        }
        judge(table, index, candidates, moment, memory);
        scratch_end();
    }
}

/* Reads the next page of the probes that have no conflict yet. It has no bound if no span is left. */
static Scanned read_page(const Reach *reaches, int count, Bytes from, Moment *moment, int page_rows) {
    int span_count = 0;
    for (int i = 0; i < count; i++) span_count += list_length(reaches[i].spans);
    Span *spans = palloc_array(Span, span_count);
    span_count = 0;
    for (int i = 0; i < count; i++) {
        foreach_ptr(Span, span, reaches[i].probe->conflict.value.data ? NIL : reaches[i].spans) {
            Span rest = span_intersection(*span, (Span){from, span->end});
            if (!span_is_empty(rest) && space_may_store(buffer_space(rest.first), rest.first))
                spans[span_count++] = rest;
        }
    }
    if (span_count == 0) return (Scanned){0};
    span_count = spans_join_overlaps(spans, span_count);
    span_count = Min(span_count, BATCH_CLAIMS_MAX);
    moment_resolve(moment);
    /* A batch would fill the cache with spans that its own commit outdates. */
    return count < LOCK_AHEAD_ROWS_MIN && cached_reads_serve(*moment, spans->first)
               ? cached_scan_spans(moment, spans, span_count, false, page_rows)
               : gateway_scan_spans(CONNECTION_MAIN, moment, spans, span_count, false, page_rows);
}

static Levels levels_in_page(const IndexLayout *layout, Scanned page) {
    Levels levels = 0;
    for (int i = 0; layout->boxes && i < page.count; i++)
        levels |= levels_of_group(cells_group_of(layout, page.pairs[i].key));
    return levels;
}

/* Stored ranges mostly have the lengths of the new ones. */
static Levels levels_of_probes(IndexLayout *layout, const Probe *probes, int count) {
    Levels levels = 0;
    for (int i = 0; layout->boxes && i < count; i++) {
        Pair entry = cells_entry(layout, probes[i].wanted.values, probes[i].wanted.nulls, layout->space);
        levels |= levels_of_group(cells_group_of(layout, entry.key));
    }
    return levels;
}

static void narrow(Reach *reaches, int count, Levels levels) {
    for (int i = 0; i < count; i++) {
        if (reaches[i].query) reaches[i].spans = cell_search_spans(reaches[i].query, levels);
    }
}

void conflicts_find_stored(Relation table, Relation index, Moment *moment, Probe *probes, int count) {
    IndexLayout *layout = layout_of_index(index);
    if (!space_may_store(buffer_space(layout->space), layout->space)) return;
    MemoryContext caller = CurrentMemoryContext;
    scratch_begin();
    MemoryContext of_search = CurrentMemoryContext;
    Reach *reaches = palloc_array(Reach, count);
    for (int i = 0; i < count; i++) reaches[i] = reach_of(layout, &probes[i]);
    /* A lone row reads a short first page of all levels, which the cache keeps for the next such row. */
    bool is_batch = count >= LOCK_AHEAD_ROWS_MIN;
    Levels levels = is_batch ? levels_of_probes(layout, probes, count) : 0;
    narrow(reaches, count, levels);
    int page_rows = is_batch ? PAGE_ROWS_MAX : GROUP_HEAD_ROWS;
    for (Bytes from = layout->space; from.data; page_rows = Min(PAGE_GROWTH * page_rows, PAGE_ROWS_MAX)) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Scanned page = read_page(reaches, count, from, moment, page_rows);
        Levels further = levels_in_page(layout, page) & ~levels;
        MemoryContext of_page = MemoryContextSwitchTo(of_search);
        if (further) narrow(reaches, count, levels |= further);
        from = bytes_copy(of_search, page.reached);
        MemoryContextSwitchTo(of_page);
        judge_page(table, index, reaches, count, page, moment, caller);
        scratch_end();
    }
    scratch_end();
}

/* Steps to the next written item before a bound, past those that are only locked. */
static BufferItem *next_written(TreePlace *gap, Bytes end) {
    for (BufferItem *item; (item = buffer_step(gap, false)) && bytes_compare(item->key, end) < 0;) {
        if (item->write) return item;
    }
    return NULL;
}

static Levels levels_in_buffer(Space *space, const CellQuery *query) {
    Levels levels = 0;
    for (Span rest = query->span; query->is_pinned && !span_is_empty(rest);) {
        TreePlace gap = tree_before(&space->items, rest.first);
        BufferItem *item = next_written(&gap, rest.end);
        if (!item) break;
        Bytes group = cells_group_of(query->layout, item->key);
        levels |= levels_of_group(group);
        rest.first = span_under(group).end;
    }
    return levels;
}

void conflict_find_own(Relation table, Relation index, Probe *probe) {
    IndexLayout *layout = layout_of_index(index);
    Space *space = buffer_space(layout->space);
    if (probe->conflict.value.data || !space || space->write_count == 0) return;
    MemoryContext caller = CurrentMemoryContext;
    scratch_begin();
    Reach reach = reach_of(layout, probe);
    if (reach.query) narrow(&reach, 1, levels_in_buffer(space, reach.query));
    List *candidates = NIL;
    foreach_ptr(Span, span, reach.spans) {
        TreePlace gap = tree_before(&space->items, span->first);
        for (BufferItem *item; (item = next_written(&gap, span->end));) {
            Write *write = item_write_until(item, probe->last_write);
            if (!write || write->value.length == 0) continue;
            Pair entry = item_pair(item, write);
            candidates = add_candidate(candidates, probe, entry.key, row_in_reach(table, layout, &reach, entry));
        }
    }
    /* The row of an own entry is in the buffer, unless the transaction has loaded it into a new table. */
    judge(table, index, candidates, view_newest().moment, caller);
    scratch_end();
}

static void find_owners(Relation table, Relation index, Moment *moment, Probe *probes, int count) {
    List *candidates = NIL;
    for (Probe *probe = probes; probe < probes + count; probe++) {
        Row owner = {.key = bytes_join(relation_space(table), probe->former)};
        candidates = add_candidate(candidates, probe, NO_BYTES, owner);
    }
    judge(table, index, candidates, moment, CurrentMemoryContext);
}

void conflicts_find(Relation table, Relation index, Probe *probes, int count, bool is_alone) {
    bool has_no_writers = is_alone || space_is_private(buffer_space(layout_of_index(index)->space));
    ReadView view = has_no_writers ? view_newest() : view_of(SnapshotSelf);
    if (layout_of_index(index)->is_strict) {
        find_owners(table, index, view.moment, probes, count);
        return;
    }
    conflicts_find_stored(table, index, view.moment, probes, count);
    for (int i = 0; i < count; i++) conflict_find_own(table, index, &probes[i]);
}
