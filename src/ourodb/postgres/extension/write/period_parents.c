/* A child's parents are the rows with which its values would conflict in the parents' own key, which is WITHOUT OVERLAPS.
 * The entries of all periods of one parent lie together, so one batch of spans reads those of many children.
 */

#include "period_parents.h"

#include "../base/relations.h"
#include "../format/index_entries.h"
#include "../scan/cell_query.h"
#include "../scan/partitions.h"
#include "../transaction/long_handles.h"
#include "conflicts.h"

#include "miscadmin.h"
#include "utils/snapmgr.h"

static CellQuery *query_of(IndexLayout *layout, const Sought *key) {
    ScanKey conditions = palloc_array(ScanKeyData, layout->column_count);
    for (int i = 0; i < layout->column_count; i++)
        ScanKeyEntryInitialize(&conditions[i], 0, i + 1, layout->info->ii_ExclusionStrats[i], InvalidOid,
                               layout->columns[i].collation, layout->info->ii_ExclusionProcs[i], key->values[i]);
    return cell_query_of(layout, conditions, layout->column_count);
}

void period_parents_add(Rows *found, Relation parents, Relation index, List *keys) {
    if (!table_is_stored(parents) || !index_is_usable(index) || !layout_of_index(index)->boxes) return;
    IndexLayout *layout = layout_of_index(index);
    ReadView view = view_of(SnapshotSelf);
    List *queries = NIL;
    Batch of_entries = {0};
    foreach_ptr(Sought, key, keys) {
        CellQuery *query = query_of(layout, key);
        queries = lappend(queries, query);
        batch_add(&of_entries, (Search){&query->span, .count = 1});
    }
    Rows entries = batch_fetch(of_entries, view.moment, NULL);
    Rows candidates = {0};
    List *askers = NIL;
    foreach_ptr(CellQuery, query, queries) {
        CHECK_FOR_INTERRUPTS();
        for (const Pair *entry = entries.rows; entry < entries.rows + entries.count; entry++) {
            if (!span_has(query->span, entry->key) || !cell_query_admits_entry(query, *entry)) continue;
            if (candidates.count == PAGE_ROWS_MAX) return;
            Bytes key = bytes_join(relation_space(parents), entry_without_payload(layout, entry->value));
            rows_add(&candidates, (Row){.key = key});
            askers = lappend(askers, list_nth(keys, foreach_current_index(query)));
        }
    }
    transaction_get(view, candidates.rows, candidates.count);
    bool nulls[INDEX_MAX_KEYS] = {false};
    foreach_ptr(Sought, key, askers) {
        Row row = candidates.rows[foreach_current_index(key)];
        if (row_long_count(row.value) > 0) handles_expect(parents, row, *view.moment);
        scratch_begin();
        bool is_parent = row.value.length > 0 && row_conflicts(parents, index, row, key->values, nulls);
        scratch_end();
        if (is_parent) rows_add(found, (Row){.key = row.key});
    }
}
