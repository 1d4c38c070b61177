/* A child's parents are the rows with which its values would conflict in the parents' own key, which is WITHOUT OVERLAPS.
 * The entries of all periods of one parent lie together, so one batch of spans reads those of many children. The search
 * for each child then runs in the cache.
 */

#include "period_parents.h"

#include "../base/relations.h"
#include "../scan/cell_search.h"
#include "../scan/partitions.h"
#include "../transaction/long_handles.h"
#include "conflicts.h"

#include "access/table.h"
#include "catalog/partition.h"
#include "miscadmin.h"
#include "partitioning/partdesc.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"

typedef struct {
    PeriodIndex index;
    ReadView view;
    Rows *parents; /* Gets the rows that overlap a key; or NULL. */
    int row_count; /* The rows that the search has read, in all partitions. */
} PeriodSearch;

/* Returns NULL if the index lacks one of the constraint's operators. */
static CellQuery *query_of(const PeriodSearch *search, Relation index, const Sought *key) {
    IndexLayout *layout = layout_of_index(index);
    ScanKey conditions = palloc_array(ScanKeyData, layout->column_count);
    for (int i = 0; i < layout->column_count; i++) {
        Oid operator_oid = search->index.operators[i];
        int strategy = get_op_opfamily_strategy(operator_oid, index->rd_opfamily[i]);
        if (strategy == InvalidStrategy) return NULL;
        ScanKeyEntryInitialize(&conditions[i], 0, i + 1, strategy, InvalidOid, layout->columns[i].collation,
                               get_opcode(operator_oid), key->values[i]);
    }
    return cell_query_of(layout, conditions, layout->column_count);
}

/* Returns a query for each key, once their entries are in the cache; or NIL. */
static List *fetch_entries(const PeriodSearch *search, Relation index, List *keys, Moment *moment) {
    List *queries = NIL;
    Span *spans = palloc_array(Span, list_length(keys));
    foreach_ptr(Sought, key, keys) {
        CellQuery *query = query_of(search, index, key);
        if (!query) return NIL;
        queries = lappend(queries, query);
    }
    int count = 0;
    foreach_ptr(CellQuery, query, queries) {
        if (!span_is_empty(query->span)) spans[count++] = query->span;
    }
    if (count > 0) count = spans_join_overlaps(spans, count);
    int64 rows_max = (int64)SAVED_REQUEST_ROWS * list_length(keys);
    return spans_prefetch_rows(moment, spans, count, rows_max) < 0 ? NIL : queries;
}

/* Adds the keys of the rows that a query's entries name, until there are `count_max`. */
static void add_candidates(Rows *candidates, int count_max, Relation table, const CellQuery *query, ReadView view) {
    MemoryContext caller = CurrentMemoryContext;
    scratch_begin();
    EntrySource *source = cell_search_begin(query, view);
    Pair *entries;
    int wanted = Min(count_max - candidates->count, PAGE_ROWS_MAX);
    int count = source->read(source, wanted, &entries, &(Row *){NULL});
    MemoryContext scratch = MemoryContextSwitchTo(caller);
    for (int i = 0; i < Min(count, wanted); i++)
        rows_add(candidates, (Row){.key = bytes_join(relation_space(table), entries[i].value)});
    MemoryContextSwitchTo(scratch);
    scratch_end();
}

static void search_table(PeriodSearch *search, Relation table, Relation index, List *keys) {
    if (!index->rd_index->indisvalid || !index_is_usable(index) || !layout_of_index(index)->boxes) return;
    ReadView view = search->view;
    Rows candidates = {0};
    List *askers = NIL;
    foreach_ptr(CellQuery, query, fetch_entries(search, index, keys, view.moment)) {
        add_candidates(&candidates, BATCH_CLAIMS_MAX - search->row_count, table, query, view);
        while (list_length(askers) < candidates.count)
            askers = lappend(askers, list_nth(keys, foreach_current_index(query)));
    }
    search->row_count += candidates.count;
    rows_prefetch(view.moment, candidates);
    transaction_get(view, candidates.rows, candidates.count);
    bool nulls[INDEX_MAX_KEYS] = {false};
    foreach_ptr(Sought, key, search->parents ? askers : NIL) {
        Row row = candidates.rows[foreach_current_index(key)];
        if (row_long_count(row.value) > 0) handles_expect(table, row, *view.moment);
        scratch_begin();
        bool is_parent = row.value.length > 0 && row_conflicts(table, index, row, key->values, nulls);
        scratch_end();
        if (is_parent) rows_add(search->parents, (Row){.key = row.key});
    }
}

static void search_index(PeriodSearch *search, Relation table, Oid oid, List *keys);

/* A partition's index has the same columns in the same order, whatever their numbers are. */
static void search_partitions(PeriodSearch *search, Relation table, Relation index, List *keys) {
    PartitionDesc partitions = RelationGetPartitionDesc(table, true);
    Division division = {index->rd_index->indnkeyatts, .types = search->index.types};
    List **lists = division_sort(&division, table, partitions, index->rd_index->indkey.values, keys);
    for (int i = 0; i < partitions->nparts; i++) {
        Oid oid = partitions->oids[i];
        Relation part = lists[i] && ConditionalLockRelationOid(oid, RowShareLock) ? try_table_open(oid, NoLock) : NULL;
        if (!part) continue;
        search_index(search, part, index_get_partition(part, RelationGetRelid(index)), lists[i]);
        table_close(part, NoLock);
    }
}

static void search_index(PeriodSearch *search, Relation table, Oid oid, List *keys) {
    bool is_locked = keys && OidIsValid(oid) && ConditionalLockRelationOid(oid, AccessShareLock);
    Relation index = is_locked ? try_index_open(oid, NoLock) : NULL;
    if (!index) return;
    if (table_is_stored(table)) search_table(search, table, index, keys);
    else if (table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE) search_partitions(search, table, index, keys);
    index_close(index, AccessShareLock);
}

int period_rows_fetch(Relation table, ReadView view, PeriodIndex index, List *keys, Rows *parents) {
    PeriodSearch search = {index, view, .parents = parents};
    search_index(&search, table, index.index, keys);
    return search.row_count;
}
