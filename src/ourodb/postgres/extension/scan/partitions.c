/* Finds the partitions of values. The executor's own routing needs a whole row, waits for locks, and raises errors. */

#include "partitions.h"

#include "../base/relations.h"
#include "../format/keys.h"
#include "search.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/partition.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "storage/lmgr.h"
#include "utils/partcache.h"

enum { NO_PARTITION = -1, ANY_PARTITION = -2 };

static int partition_of_values(PartitionKey key, PartitionBoundInfo bounds, Datum *values,
                               const Bitmapset *null_positions) {
    bool is_equal = false;
    if (null_positions && key->strategy != PARTITION_STRATEGY_HASH) return bounds->null_index;
    if (key->strategy == PARTITION_STRATEGY_LIST) {
        int at = partition_list_bsearch(key->partsupfunc, key->partcollation, bounds, values[0], &is_equal);
        return at >= 0 && is_equal ? bounds->indexes[at] : NO_PARTITION;
    }
    if (key->strategy == PARTITION_STRATEGY_RANGE) {
        int at = partition_range_datum_bsearch(key->partsupfunc, key->partcollation, bounds, key->partnatts, values,
                                               &is_equal);
        return bounds->indexes[at + 1];
    }
    bool nulls[PARTITION_MAX_KEYS];
    for (int i = 0; i < key->partnatts; i++) nulls[i] = bms_is_member(i, null_positions);
    uint64 hash = compute_partition_hash_value(key->partnatts, key->partsupfunc, key->partcollation, values, nulls);
    return bounds->indexes[hash % bounds->nindexes];
}

int partition_of_row(Relation table, PartitionDesc partitions, Sought *key) {
    if (partitions->nparts == 0) return NO_PARTITION;
    int position = partition_of_values(RelationGetPartitionKey(table), partitions->boundinfo, key->values, key->nulls);
    return position == NO_PARTITION ? partitions->boundinfo->default_index : position;
}

/* Integers of all sizes have the same Datum. */
static bool is_same_datum(Oid left, Oid right) {
    return left == right || (key_kind_of(left) == INT8OID && key_kind_of(right) == INT8OID);
}

static int partition_of(const Division *division, const AttrNumber *columns, PartitionKey key,
                        PartitionBoundInfo bounds, const Sought *sought) {
    Datum values[PARTITION_MAX_KEYS];
    for (int i = 0; i < key->partnatts; i++) {
        int at = 0;
        while (at < division->width && columns[at] != key->partattrs[i]) at++;
        if (at == division->width || !is_same_datum(division->types[at], key->partopcintype[i])) return ANY_PARTITION;
        /* Leaving a search out is safe, since its row still searches for itself. */
        if (bms_is_member(at, sought->nulls)) return NO_PARTITION;
        values[i] = sought->values[at];
    }
    int position = partition_of_values(key, bounds, values, NULL);
    return position == NO_PARTITION ? bounds->default_index : position;
}

static bool add_partition(Division *division, Oid oid, Relation parent_index, List *sought) {
    Relation table = ConditionalLockRelationOid(oid, division->mode) ? try_table_open(oid, NoLock) : NULL;
    if (!table) return false;
    bool is_added = division_add(division, table, index_get_partition(table, RelationGetRelid(parent_index)), sought);
    table_close(table, NoLock);
    return is_added;
}

List **division_sort(const Division *division, Relation table, PartitionDesc partitions, const AttrNumber *columns,
                     List *all) {
    List **lists = palloc0_array(List *, partitions->nparts);
    int position = NO_PARTITION;
    foreach_ptr(Sought, sought, partitions->nparts > 0 ? all : NIL) {
        position = partition_of(division, columns, RelationGetPartitionKey(table), partitions->boundinfo, sought);
        if (position >= 0) lists[position] = lappend(lists[position], sought);
    }
    for (int i = 0; position == ANY_PARTITION && i < partitions->nparts; i++) lists[i] = all;
    return lists;
}

/* An open table keeps the description of its partitions. */
static bool add_partitions(Division *division, Relation table, Relation index, List *all) {
    PartitionDesc partitions = RelationGetPartitionDesc(table, true);
    List **lists = division_sort(division, table, partitions, index->rd_index->indkey.values, all);
    for (int i = 0; i < partitions->nparts; i++) {
        if (lists[i] && !add_partition(division, partitions->oids[i], index, lists[i])) return false;
    }
    return true;
}

static bool add_share(Division *division, Relation table, Relation index, List *sought) {
    if (!table_is_stored(table) || !index->rd_index->indisvalid || !index_is_searchable(index) ||
        !index_is_usable(index))
        return false;
    IndexLayout *layout = search_layout_for_pins(layout_of_index(index), bms_add_range(NULL, 0, division->width - 1));
    for (int i = 0; i < division->width; i++) {
        KeyColumn *column = &layout->columns[i];
        if (layout->boxes || column->form == FORM_NOTHING || !search_can_pin(column, division->types[i])) return false;
    }
    Share *share = palloc_object(Share);
    *share = (Share){layout, RelationGetRelid(table), layout->has_entries ? relation_space(table) : NO_BYTES, sought};
    division->shares = lappend(division->shares, share);
    return true;
}

bool division_add(Division *division, Relation table, Oid oid, List *sought) {
    Relation index =
        OidIsValid(oid) && ConditionalLockRelationOid(oid, AccessShareLock) ? try_index_open(oid, NoLock) : NULL;
    if (!index) return false;
    bool is_added = table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE ? add_partitions(division, table, index, sought)
                                                                        : add_share(division, table, index, sought);
    index_close(index, AccessShareLock);
    return is_added;
}

Bytes division_key(const Division *division, const Share *share, const Sought *sought) {
    const IndexLayout *layout = share->layout;
    if (layout->is_spread && !(layout->is_strict && layout->column_count == division->width)) return NO_BYTES;
    Bytes key = key_root(layout);
    for (int i = 0; i < division->width; i++) {
        KeyColumn *column = &share->layout->columns[i];
        key = bms_is_member(i, sought->nulls) ? key_with_null(key, column)
                                              : key_with_value(key, column, division->types[i], sought->values[i]);
    }
    if (key.length > KEY_BYTES_MAX / 2) return NO_BYTES;
    return layout->is_spread ? key_in_bucket(key) : key;
}
