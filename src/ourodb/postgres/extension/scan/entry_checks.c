/* Computes the entry that a row calls for, to tell whether a stored one is current.
 *
 * In an index that drifts (index_drift.h), a delete can miss its entry. An entry is *left over* if its row is gone, or
 * has another entry with its present values. Searches skip it, and a claim takes its key. If the row is now *outside*
 * the predicate, no search wants it, but it may still own the key. Any other entry that its row doesn't give is
 * *outdated*.
 */

#include "entry_checks.h"

#include "../format/index_entries.h"
#include "../format/terms.h"

#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

/* The key of the entry that a row calls for, if it calls for one. */
static Bytes wanted_key(Relation table, IndexLayout *layout, Row row) {
    return row.value.length > 0 ? entry_of_slot(layout, row_slot(table, row.value), row.key).key : NO_BYTES;
}

bool entry_is_of_row(Relation table, IndexLayout *layout, Bytes key, Row row) {
    if (layout_has_terms(layout))
        return row.value.length > 0 && keys_have(terms_of_row(layout, row_slot(table, row.value), row.key), key);
    return bytes_equal(key, wanted_key(table, layout, row));
}

static bool leads_to(const IndexLayout *layout, ReadView view, Bytes key, Row row) {
    Bytes value = transaction_get_one(view, key);
    return value.data && bytes_equal(entry_without_payload(layout, value), bytes_from(row.key, SPACE_BYTES));
}

bool entry_exists(Relation table, IndexLayout *layout, ReadView view, Row row) {
    Bytes wanted = wanted_key(table, layout, row);
    return wanted.data && leads_to(layout, view, wanted, row);
}

typedef enum { CURRENT, LEFT_OVER, OUTSIDE, OUTDATED } Standing;

static Standing standing_of(Relation table, IndexLayout *layout, ReadView view, Bytes key, Row row) {
    if (row.value.length == 0) return LEFT_OVER;
    Bytes wanted = layout->format == FORMAT_BRIN ? term_of_same_column(layout, row_slot(table, row.value), row.key, key)
                                                 : wanted_key(table, layout, row);
    if (!wanted.data) return OUTSIDE;
    if (bytes_equal(key, wanted)) return CURRENT;
    return leads_to(layout, view, wanted, row) ? LEFT_OVER : OUTDATED;
}

Row entry_owner(Relation table, IndexLayout *layout, Pair entry) {
    if (!entry.value.data) return (Row){0};
    Row row = {.key = bytes_join(relation_space(table), entry.value)};
    row.value = transaction_get_one(view_newest(), row.key);
    /* Only a moment keeps long values. */
    if (row_long_count(row.value) > 0) row.value = transaction_get_one(view_of(SnapshotSelf), row.key);
    return entry_is_of_row(table, layout, entry.key, row) ? row : (Row){0};
}

void entry_report_outdated(const IndexLayout *layout) {
    ereport(ERROR, errcode(ERRCODE_INDEX_CORRUPTED),
            errmsg("index \"%s\" has an entry that its row does not give", get_rel_name(layout->index)),
            errhint("Make sure that the index's functions are immutable, and run REINDEX."));
}

bool entry_is_left_over(Relation table, IndexLayout *layout, ReadView view, Pair entry) {
    Assert(layout->may_drift && entry.value.length > 0);
    Row row = {.key = bytes_join(relation_space(table), entry.value)};
    row.value = transaction_get_one(view, row.key);
    Standing standing = standing_of(table, layout, view, entry.key, row);
    if (standing == OUTSIDE || standing == OUTDATED) entry_report_outdated(layout);
    return standing == LEFT_OVER;
}

bool entry_is_skipped(const Cursor *cursor, IndexLayout *layout) {
    Assert(cursor->current);
    if (!layout->may_drift) return false;
    scratch_begin();
    Bytes key = cursor->page[cursor->position - 1].key;
    Standing standing = standing_of(cursor->table, layout, cursor->view, key, *cursor->current);
    if (standing == OUTDATED) entry_report_outdated(layout);
    scratch_end();
    return standing != CURRENT;
}
