/* Finds children by an index that has only some columns of their foreign key, or is spread, or else by a table scan.
 *
 * A key (tenant, parent) may have just an index on (parent), on (tenant, id), or on (tenant, other, parent). A search
 * there also finds the children of other parents, which the caller must not lock. So each row is compared with the
 * parents' whole keys.
 */

#include "child_search.h"

#include "../base/relations.h"
#include "../format/keys.h"
#include "../scan/cursor.h"
#include "../scan/partitions.h"
#include "../scan/skip_scans.h"
#include "key_casts.h"

#include "access/table.h"
#include "catalog/pg_statistic.h"
#include "common/hashfn.h"
#include "common/int.h"
#include "miscadmin.h"
#include "parser/parse_coerce.h"
#include "partitioning/partdesc.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/selfuncs.h"
#include "utils/syscache.h"

/* How one column of a parent's key is compared with a child's. The hashes have no address if the operator has none. */
typedef struct {
    KeyCast cast;
    FmgrInfo equality;
    FmgrInfo parent_hash;
    FmgrInfo child_hash;
    Oid collation;
} Comparison;

typedef struct {
    Reference reference;
    ReadView view;
    Comparison *comparisons;
    int64 rows_left; /* How many more rows the search may read. */
    Rows found;
    bool are_apart; /* Many other children lie between those of the parents. */
} ChildSearch;

/* False if an operator needs a cast that a batch can't foresee. */
static bool prepare_comparisons(ChildSearch *search, Relation children) {
    const Reference *reference = &search->reference;
    search->comparisons = palloc0_array(Comparison, reference->count);
    for (int i = 0; i < reference->count; i++) {
        Comparison *comparison = &search->comparisons[i];
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(children), reference->child_columns[i] - 1);
        Oid of_parent, of_child;
        op_input_types(reference->equalities[i], &of_parent, &of_child);
        comparison->cast =
            key_cast_of(reference->equalities[i], reference->parent_types[i], getBaseType(column->atttypid));
        if (!IsBinaryCoercible(reference->parent_types[i], of_parent) || !OidIsValid(comparison->cast.type))
            return false;
        comparison->collation = column->attcollation;
        fmgr_info(get_opcode(reference->equalities[i]), &comparison->equality);
        RegProcedure parent_hash, child_hash;
        if (op_hashjoinable(reference->equalities[i], reference->parent_types[i]) &&
            get_op_hash_functions(reference->equalities[i], &parent_hash, &child_hash)) {
            fmgr_info(parent_hash, &comparison->parent_hash);
            fmgr_info(child_hash, &comparison->child_hash);
        }
    }
    return true;
}

static int hash_of(const ChildSearch *search, const Datum *values, bool is_of_parent) {
    uint32 hash = 0;
    for (int i = 0; i < search->reference.count; i++) {
        Comparison *comparison = &search->comparisons[i];
        FmgrInfo *function = is_of_parent ? &comparison->parent_hash : &comparison->child_hash;
        if (function->fn_addr)
            hash = hash_combine(hash, DatumGetUInt32(FunctionCall1Coll(function, comparison->collation, values[i])));
    }
    return (int)hash;
}

/* A key keeps its hash in `row`. */
static int compare_hashes(const ListCell *left, const ListCell *right) {
    return pg_cmp_s32(((Sought *)lfirst(left))->row, ((Sought *)lfirst(right))->row);
}

static int count_lower_hashes(List *keys, int hash) {
    int count = 0;
    for (int end = list_length(keys); count < end;) {
        int middle = (count + end) / 2;
        if (((Sought *)list_nth(keys, middle))->row < hash) count = middle + 1;
        else end = middle;
    }
    return count;
}

static bool refers_to(const ChildSearch *search, const Datum *values, const Sought *key) {
    for (int i = 0; i < search->reference.count; i++) {
        Comparison *comparison = &search->comparisons[i];
        if (!DatumGetBool(FunctionCall2Coll(&comparison->equality, comparison->collation, key->values[i], values[i])))
            return false;
    }
    return true;
}

static bool is_child(const ChildSearch *search, const AttrNumber *columns, TupleTableSlot *row, List *keys) {
    Datum values[INDEX_MAX_KEYS];
    for (int i = 0; i < search->reference.count; i++) {
        bool is_null;
        values[i] = slot_getattr(row, columns[i], &is_null);
        if (is_null || !key_cast_apply(search->comparisons[i].cast, &values[i])) return false;
    }
    int hash = hash_of(search, values, false);
    for (int at = count_lower_hashes(keys, hash); at < list_length(keys); at++) {
        const Sought *key = list_nth(keys, at);
        if (key->row != hash) return false;
        if (refers_to(search, values, key)) return true;
    }
    return false;
}

/* Returns the position in the foreign key of an index's column, or -1 if the parents' values can't pin that column. */
static int position_in_key(const Reference *reference, const AttrNumber *columns, const IndexLayout *layout, int at) {
    const KeyColumn *column = &layout->columns[at];
    for (int i = 0; i < reference->count; i++) {
        if (columns[i] == layout->info->ii_IndexAttrNumbers[at])
            return column->form != FORM_NOTHING && search_can_pin(column, reference->parent_types[i]) ? i : -1;
    }
    return -1;
}

static double count_distinct(Relation table, AttrNumber number) {
    HeapTuple row = SearchSysCache3(STATRELATTINH, ObjectIdGetDatum(RelationGetRelid(table)), Int16GetDatum(number),
                                    BoolGetDatum(false));
    if (!row) return DEFAULT_NUM_DISTINCT;
    double count = ((Form_pg_statistic)GETSTRUCT(row))->stadistinct;
    ReleaseSysCache(row);
    return Max(1, count < 0 ? -count * table->rd_rel->reltuples : count);
}

/* Estimates by what factor an index narrows the search for one parent; 0 if it doesn't. A column that the search has to
 * skip repeats the rest for each of its values. Among equals the key's later columns win, since the tenant comes first.
 */
static double gain_of_index(const Reference *reference, const AttrNumber *columns, Relation table, Relation index) {
    if (!index_is_searchable(index) || !index_has_all_references(index) || !index_is_usable(index)) return 0;
    const IndexLayout *layout = layout_of_index(index);
    if (!layout_has_plain_entries(layout)) return 0;
    double gain = 1, best = 0, preference = 1;
    for (int at = 0; at < layout->column_count; at++) {
        int position = position_in_key(reference, columns, layout, at);
        double distinct = count_distinct(table, layout->info->ii_IndexAttrNumbers[at]);
        gain = position < 0 ? gain / distinct : gain * distinct;
        if (position < 0) continue;
        best = Max(best, gain);
        preference += (position + 1) / 100.0;
    }
    return best * preference;
}

/* Opens the index that PostgreSQL's query is likely to choose, or returns NULL. */
static Relation open_best_index(const Reference *reference, const AttrNumber *columns, Relation table) {
    Relation best = NULL;
    double best_gain = 0;
    foreach_oid(oid, RelationGetIndexList(table)) {
        Relation index = ConditionalLockRelationOid(oid, AccessShareLock) ? try_index_open(oid, NoLock) : NULL;
        double gain = index ? gain_of_index(reference, columns, table, index) : 0;
        Relation worse = gain > best_gain ? best : index;
        if (gain > best_gain) best = index;
        best_gain = Max(best_gain, gain);
        if (worse) index_close(worse, AccessShareLock);
    }
    return best;
}

/* Adds a condition with all parents' values for each column of the key that the index has from a position on. Returns
 * the count of all conditions.
 */
static int add_lists(const Reference *reference, const AttrNumber *columns, const IndexLayout *layout, List *keys,
                     ScanKey conditions, int first) {
    Datum *values = palloc_array(Datum, list_length(keys));
    int count = first;
    for (int at = first; at < layout->column_count; at++) {
        int position = position_in_key(reference, columns, layout, at);
        if (position < 0) continue;
        foreach_ptr(Sought, key, keys) values[foreach_current_index(key)] = key->values[position];
        Oid type = reference->parent_types[position];
        int16 length;
        bool is_by_value;
        char alignment;
        get_typlenbyvalalign(type, &length, &is_by_value, &alignment);
        ArrayType *array = construct_array(values, list_length(keys), type, length, is_by_value, alignment);
        conditions[count++] =
            (ScanKeyData){SK_SEARCHARRAY, at + 1, BTEqualStrategyNumber, type, .sk_argument = PointerGetDatum(array)};
    }
    return count;
}

/* The index's first columns give each parent a span. A list for each of these columns would pair every parent's tenant
 * with every other's number, and so pass far more rows than PostgreSQL's queries. Later columns only filter, by lists.
 */
static Search search_of_keys(const Reference *reference, const AttrNumber *columns, IndexLayout *layout, List *keys) {
    int positions[INDEX_MAX_KEYS];
    int width = 0;
    while (width < layout->column_count && (positions[width] = position_in_key(reference, columns, layout, width)) >= 0)
        width++;
    ScanKey conditions = palloc_array(ScanKeyData, layout->column_count);
    int count = add_lists(reference, columns, layout, keys, conditions, width);
    Span *spans = palloc_array(Span, list_length(keys));
    Search all = {0};
    foreach_ptr(Sought, key, keys) {
        for (int at = 0; at < width; at++)
            conditions[at] = (ScanKeyData){0, at + 1, BTEqualStrategyNumber, reference->parent_types[positions[at]],
                                           .sk_argument = key->values[positions[at]]};
        Search own = search_for(layout, conditions, all.count == 0 ? count : width);
        if (own.count == 0) continue;
        Assert(own.count == 1);
        if (all.count == 0) all = own;
        else all.count++;
        spans[all.count - 1] = own.spans[0];
    }
    all.spans = spans;
    if (all.count > 0) all.count = spans_join_overlaps(spans, all.count);
    return all;
}

/* The keys that PostgreSQL's query will read. If order entries have lapsed, this search only misses some children, whose
 * queries then find them.
 */
static IndexLayout *layout_of_query(const Reference *reference, const AttrNumber *columns, Relation index) {
    IndexLayout *layout = layout_of_index(index);
    Bitmapset *pinned = NULL;
    for (int at = 0; at < layout->column_count; at++) {
        if (position_in_key(reference, columns, layout, at) >= 0) pinned = bms_add_member(pinned, at);
    }
    return search_layout_for_pins(layout, pinned);
}

static bool may_go_on(const ChildSearch *search) {
    return search->rows_left > 0 && search->found.count < PAGE_ROWS_MAX;
}

/* Returns the stored spans for some spans of search keys, bucket by bucket. */
static Span *spans_in_buckets(const Span *spans, int count) {
    Span *stored = palloc_array(Span, BUCKET_COUNT * count);
    for (int i = 0; i < BUCKET_COUNT * count; i++) stored[i] = span_in_bucket(spans[i % count], i / count);
    return stored;
}

/* Returns how many of the spans have all their entries in the cache.
 *
 * In a spread index each parent has a span in each bucket, so a thousand parents have sixteen batches of spans, which one
 * request reads side by side. But parents that go together are mostly neighbours. So first try one span from the first to
 * the last, and give that up once it has passed an entry for each seek that it would save.
 */
static int prefetch_entries(ChildSearch *search, const Search *spans) {
    Moment *moment = search->view.moment;
    int count = spans->count;
    if (!spans->is_spread) return spans_prefetch_rows(moment, spans->spans, count, search->rows_left);
    int seek_count = BUCKET_COUNT * count;
    bool has_batches = seek_count > BATCH_KEYS_MAX;
    if (has_batches && !search->are_apart) {
        Span around = {spans->spans[0].first, spans->spans[count - 1].end};
        if (parts_prefetch(moment, spans_in_buckets(&around, 1), BUCKET_COUNT, 1, count)) return count;
        search->are_apart = true;
    }
    Span *stored = spans_in_buckets(spans->spans, count);
    int bucket_rows = Min(search->rows_left / BUCKET_COUNT + 1, PAGE_ROWS_MAX);
    if (has_batches && parts_prefetch(moment, stored, BUCKET_COUNT, count, bucket_rows)) return count;
    return spans_prefetch_rows(moment, stored, seek_count, search->rows_left) == seek_count ? count : 0;
}

/* A skip scan seeks to each parent that lies a hundred entries after the last, and a spread index merges its buckets
 * for each parent. Both take a request for the parent's entries, and another for their rows. Reading all entries of the
 * spans first costs less, as long as the search may pass so many.
 */
static void prefetch_children(ChildSearch *search, const Cursor *cursor) {
    const Search *spans = &cursor->search;
    int finished = prefetch_entries(search, spans);
    /* Without the cache, the search would only add its own request for each parent to that of PostgreSQL's query. */
    if (spans->is_spread && finished < spans->count) search->rows_left = 0;
    MemoryContext caller = CurrentMemoryContext;
    Rows rows = {0};
    for (int i = 0; i < finished && cursor->row_space.data; i++) {
        for (Span rest = spans->spans[i]; !span_is_empty(rest) && rows.count < PAGE_ROWS_MAX;) {
            CHECK_FOR_INTERRUPTS();
            scratch_begin();
            Pair *entries;
            int count = skip_scan_read(spans, search->view, &rest, false, PAGE_ROWS_MAX - rows.count, &entries);
            MemoryContext scratch = MemoryContextSwitchTo(caller);
            rest = span_copy(caller, rest);
            for (int at = 0; at < count; at++)
                rows_add(&rows, (Row){.key = bytes_join(cursor->row_space, entries[at].value)});
            MemoryContextSwitchTo(scratch);
            scratch_end();
        }
    }
    for (int filled = 0; filled < rows.count;) {
        scratch_begin();
        filled += transaction_get_some(search->view, rows.rows + filled, rows.count - filled);
        scratch_end();
    }
}

static void search_table(ChildSearch *search, Relation table, const AttrNumber *columns, List *keys) {
    Relation index = open_best_index(&search->reference, columns, table);
    IndexLayout *layout = index ? layout_of_query(&search->reference, columns, index) : NULL;
    Cursor *cursor = cursor_open(table);
    cursor->plan.expected_rows = PAGE_ROWS_MAX;
    Search spans =
        index ? search_of_keys(&search->reference, columns, layout, keys) : search_under(relation_space(table));
    cursor_start(cursor, search->view, spans, index && layout->has_entries);
    if (spans.skip_scan || (spans.is_spread && !spans.is_of_points)) {
        prefetch_children(search, cursor);
    } else if (spans.count > 1) {
        /* The cursor would begin with small batches of spans. */
        Batch batch = cursor_batch(cursor);
        batch_add(&batch, spans);
        batch_fetch(batch, search->view.moment, NULL);
    }
    for (const Row *row; may_go_on(search) && (row = cursor_step(cursor, ForwardScanDirection)); search->rows_left--) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        bool is_found = is_child(search, columns, row_slot(table, row->value), keys);
        scratch_end();
        if (is_found) rows_add(&search->found, (Row){.key = bytes_copy(CurrentMemoryContext, row->key)});
    }
    cursor_close(cursor);
    if (index) index_close(index, AccessShareLock);
}

/* A partition may number its columns in its own way. */
static void search_partitions(ChildSearch *search, Relation table, const AttrNumber *columns, List *keys) {
    if (table_is_stored(table)) search_table(search, table, columns, keys);
    if (table->rd_rel->relkind != RELKIND_PARTITIONED_TABLE) return;
    const Reference *reference = &search->reference;
    PartitionDesc partitions = RelationGetPartitionDesc(table, true);
    Division division = {reference->count, .types = reference->parent_types};
    List **lists = division_sort(&division, table, partitions, columns, keys);
    for (int i = 0; i < partitions->nparts && may_go_on(search); i++) {
        Oid oid = partitions->oids[i];
        Relation part = lists[i] && ConditionalLockRelationOid(oid, RowShareLock) ? try_table_open(oid, NoLock) : NULL;
        if (!part) continue;
        AttrNumber own[INDEX_MAX_KEYS];
        for (int at = 0; at < reference->count; at++)
            own[at] = get_attnum(oid, get_attname(RelationGetRelid(table), columns[at], false));
        search_partitions(search, part, own, lists[i]);
        table_close(part, NoLock);
    }
}

bool index_has_all_references(Relation index) {
    if (!index->rd_index->indisvalid) return false;
    /* An index on an optional reference often leaves out the nulls. */
    foreach_ptr(Node, condition, RelationGetIndexPredicate(index)) {
        if (!IsA(condition, NullTest) || ((NullTest *)condition)->nulltesttype != IS_NOT_NULL) return false;
    }
    return true;
}

Rows child_search(Relation children, ReadView view, Reference reference, List *keys, bool *are_apart) {
    ChildSearch search = {reference, view, .rows_left = (int64)SAVED_REQUEST_ROWS * list_length(keys),
                          .are_apart = *are_apart};
    if (!keys || !prepare_comparisons(&search, children)) return (Rows){0};
    foreach_ptr(Sought, key, keys) key->row = hash_of(&search, key->values, true);
    list_sort(keys, compare_hashes);
    search_partitions(&search, children, reference.child_columns, keys);
    *are_apart = search.are_apart;
    return search.rows_left > 0 ? search.found : (Rows){0};
}
