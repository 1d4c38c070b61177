/* Adds and deletes the entries of indexes, and finds conflicting rows.
 *
 * A strict index has one key for equal values, and claims it (unique_checks.c). In a guarded index, rows that may
 * conflict have entries under one prefix. A transaction locks its guard (guards.c) before it adds or deletes one of
 * them, and then compares the rows themselves.
 *
 * In a strict index that is invalid, a key may be another row's, or no row's any more. There a transaction locks each
 * key at once, and looks at its owner.
 */

#include "entries.h"

#include "../format/index_entries.h"
#include "../format/keys.h"
#include "../format/terms.h"
#include "../scan/cell_search.h"
#include "../scan/entry_checks.h"
#include "../scan/lapses.h"
#include "../transaction/statement.h"
#include "guards.h"
#include "unique_checks.h"

#include "access/nbtree.h"
#include "access/xact.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* After an update the executor enters the new version into all indexes, or none. These have its entry already. */
static struct {
    uint64 version;
    List *indexes;
} unchanged;

/* Compares two values of a column. Equal pointers need no fetch. */
static bool is_same_value(Datum left, Datum right, const CompactAttribute *column) {
    return datumIsEqual(left, right, column->attbyval, column->attlen) ||
           datum_image_eq(left, right, column->attbyval, column->attlen);
}

bool columns_differ(const Bitmapset *columns, TupleTableSlot *before, TupleTableSlot *after) {
    for (int member = bms_next_member(columns, -1); member >= 0; member = bms_next_member(columns, member)) {
        AttrNumber number = member + FirstLowInvalidHeapAttributeNumber;
        if (number <= InvalidAttrNumber) return true;
        CompactAttribute *column = TupleDescCompactAttr(before->tts_tupleDescriptor, number - 1);
        bool was_null;
        bool is_null;
        Datum old = slot_getattr(before, number, &was_null);
        Datum new = slot_getattr(after, number, &is_null);
        if (was_null != is_null || (!is_null && !is_same_value(old, new, column))) return true;
    }
    return false;
}

/* Earlier claims go first, so that all transactions lock the keys of a row in one order. */
static Pair lock_entry(Bytes key) {
    claims_settle();
    return (Pair){key, transaction_lock(key, LockTupleExclusive, 0)};
}

/* The store's value of a key. A claim locks only a free one, so a key that the batch found taken needs no second. */
static Bytes claim(Bytes key) {
    if (current_statement->is_locked_ahead) {
        Bytes entry = current_statement->entry_ahead;
        current_statement->entry_ahead = NO_BYTES;
        if (entry.length > 0) return entry;
        BufferItem *item = buffer_find(key);
        Bytes value =
            item_is_held(item, LockTupleShare) ? item->grant->stored : transaction_get_one(view_of(SnapshotSelf), key);
        if (value.length > 0) return value;
    }
    if (space_is_private(buffer_space(key))) return transaction_get_one(view_newest(), key);
    Pair pair = {.key = key};
    lock_after_claims(transaction_lock_stored, &pair, LockTupleExclusive, FLAG_IF_ABSENT);
    return pair.value.length > 0 ? pair.value : NO_BYTES;
}

/* Returns the row that has a key of a strict index, or else holds the key. */
static Row claim_or_find(Relation table, IndexLayout *layout, Bytes key) {
    Assert(layout->is_strict);
    if (layout->is_invalid) return entry_owner(table, layout, lock_entry(key));
    for (;;) {
        Write *write = item_write_seen(buffer_find(key), InvalidCommandId);
        Bytes value = write ? write->value : claim(key);
        if (layout->holds_rows || value.length == 0) return (Row){key, value};
        ReadView view = view_of(SnapshotSelf);
        Row row = {.key = bytes_join(relation_space(table), value)};
        BufferItem *item = buffer_find(row.key);
        /* The lock will answer with this version, even if its leader has lost it. With another the executor tries for
         * ever.
         */
        if (item_is_held(item, LockTupleShare) &&
            entry_is_of_row(table, layout, key, (Row){row.key, item->grant->stored}))
            return (Row){row.key, item->grant->stored};
        if (item && claims_settle()) continue;
        row.value = transaction_get_one(view, row.key);
        if (entry_is_of_row(table, layout, key, row)) return row;
        /* A commit between the two reads has changed the entry too. */
        if (!bytes_equal(transaction_get_one(view, key), value)) continue;
        if (!layout->may_drift) entry_report_outdated(layout);
        Pair locked = lock_entry(key);
        if (!locked.value.data || entry_is_left_over(table, layout, view_of(SnapshotSelf), locked)) return (Row){0};
    }
}

static bool has_values(Relation table, Relation index, Row row, const Datum *values, const bool *nulls) {
    IndexLayout *layout = layout_of_index(index);
    IndexValues own;
    if (!layout_values(layout, row_slot(table, row.value), &own)) return false;
    for (int i = 0; i < layout->column_count; i++) {
        if (nulls[i] != own.nulls[i]) return false;
        if (nulls[i]) continue;
        FmgrInfo *compare = index_getprocinfo(index, i + 1, BTORDER_PROC);
        if (DatumGetInt32(FunctionCall2Coll(compare, layout->columns[i].collation, values[i], own.values[i])) != 0)
            return false;
    }
    return true;
}

Row entry_find_twin(Relation table, Relation index, ReadView view, const Datum *values, const bool *nulls,
                    Bytes row_key) {
    Bytes guard = key_of_values(layout_of_index(index), values, nulls);
    Cursor *cursor = cursor_open(table);
    cursor_start(cursor, view, search_under(guard), true);
    Row twin = {0};
    for (const Row *row; !twin.value.data && (row = cursor_step(cursor, ForwardScanDirection));) {
        scratch_begin();
        bool is_twin = !bytes_equal(row->key, row_key) && has_values(table, index, *row, values, nulls);
        scratch_end();
        if (is_twin)
            twin = (Row){bytes_copy(CurrentMemoryContext, row->key), bytes_copy(CurrentMemoryContext, row->value)};
    }
    cursor_close(cursor);
    return twin;
}

static Row guard_and_find(Relation table, Relation index, const Datum *values, const bool *nulls, Bytes row_key) {
    guard_lock(layout_of_index(index), values, nulls);
    return entry_find_twin(table, index, view_of(SnapshotSelf), values, nulls, row_key);
}

void entries_find_conflicts(Cursor *cursor, Relation index, const Datum *values, const bool *nulls,
                            ScanKey conditions) {
    IndexLayout *layout = layout_of_index(index);
    if (layout->boxes) {
        guard_lock(layout, values, nulls);
        ReadView view = view_of(SnapshotSelf);
        CellQuery *query = cell_query_of(layout, conditions, layout->column_count);
        cursor_start_source(cursor, view, cell_search_begin(query, view));
        return;
    }
    Bytes key = key_of_values(layout, values, nulls);
    Search search = search_under(key);
    search.is_exact = !index->rd_index->indisexclusion;
    cursor_start(cursor, view_of(SnapshotSelf), search, layout->has_entries);
    if (index->rd_index->indisexclusion) guard_lock(layout, values, nulls);
    else if (layout->is_strict) cursor_answer(cursor, claim_or_find(cursor->table, layout, key));
    else cursor_answer(cursor, guard_and_find(cursor->table, index, values, nulls, NO_BYTES));
}

/* Writes the entries of terms, which the row's lock covers. NO_BYTES deletes them. */
static void put_terms(Keys terms, Keys except, Bytes value, CommandId seen_from) {
    for (int i = 0; i < terms.count; i++) {
        if (!keys_have(except, terms.keys[i])) buffer_put(terms.keys[i], value, seen_from);
    }
}

static void put_entry(Relation table, IndexLayout *layout, const Datum *values, const bool *nulls, Row row) {
    BufferItem *item = buffer_find(row.key);
    Write *write = item ? item->write : NULL;
    /* A later row of COPY's batch may have the same key, or this one may be pending (modify.c). */
    while (write && !row_is_version(row, write->value)) write = write->older;
    if (!write) {
        Assert(statement_is(T_CopyStmt) && row_is_own(row.value));
        item = buffer_put(row.key, row.value, row_fields(row.value).t_field3.t_cid + 1);
        write = item->write;
    }
    if (layout_has_terms(layout)) {
        put_terms(terms_of_values(layout, values, nulls, row.key), (Keys){0}, terms_value(layout, table, row),
                  write->seen_from);
    } else if (layout_has_lapsed(layout)) {
        lapse_mark(layout);
    } else if (layout->has_entries) {
        Pair entry = entry_of_values(layout, values, nulls, row.key);
        if (!entry.key.data) return;
        Row owner = layout->is_strict && layout->is_invalid ? claim_or_find(table, layout, entry.key) : (Row){0};
        if (owner.value.data && !bytes_equal(owner.key, row.key))
            report_duplicate(table, layout->index, values, nulls, false);
        item = buffer_put(entry.key, entry.value, write->seen_from);
    }
    if (layout->is_strict && !layout->is_invalid && layout_constrains(layout, nulls))
        claim_written(table, layout, item, write);
}

bool entry_insert(Relation table, Relation index, const Datum *values, const bool *nulls, Row row,
                  IndexUniqueCheck check) {
    IndexLayout *layout = layout_of_index(index);
    if (!layout->has_entries && !layout->holds_rows) return true;
    if (check != UNIQUE_CHECK_EXISTING) {
        if (unchanged.version == row_head(row.value).version && list_member_oid(unchanged.indexes, layout->index))
            return true;
        put_entry(table, layout, values, nulls, row);
    }
    /* The executor checks an exclusion constraint itself, with a scan. */
    if (!layout->is_guarded || layout->info->ii_ExclusionOps || !layout_constrains(layout, nulls)) return true;
    if (!guard_and_find(table, index, values, nulls, row.key).value.data) return true;
    if (check != UNIQUE_CHECK_PARTIAL) report_duplicate(table, layout->index, values, nulls, false);
    return false;
}

static void delete_entry(IndexLayout *layout, Row row, TupleTableSlot *slot, CommandId command) {
    Assert(layout->has_entries);
    IndexValues old;
    if (!layout_values(layout, slot, &old)) return;
    Bytes entry = entry_of_values(layout, old.values, old.nulls, row.key).key;
    if (!entry.data) return;
    bool may_be_foreign = layout->is_strict && (layout->is_invalid || layout->may_drift);
    if (may_be_foreign && !bytes_equal(lock_entry(entry).value, bytes_from(row.key, SPACE_BYTES))) return;
    BufferItem *item = buffer_put(entry, NO_BYTES, command + 1);
    if (!layout_constrains(layout, old.nulls)) return;
    if (layout->is_strict) claim_deleted(item);
    else guard_lock(layout, old.values, old.nulls);
}

static void delete_from(IndexLayout *layout, Row row, TupleTableSlot *slot, CommandId command) {
    if (layout_has_terms(layout)) put_terms(terms_of_row(layout, slot, row.key), (Keys){0}, NO_BYTES, command + 1);
    else if (layout_has_lapsed(layout)) lapse_mark(layout);
    else delete_entry(layout, row, slot, command);
}

/* Writes only the terms that differ. An index that drifts may lack the others, and one with stamps renews them. */
static void update_terms(IndexLayout *layout, Bytes row_key, TupleTableSlot *before, TupleTableSlot *after,
                         CommandId command) {
    if (!columns_differ(layout->inputs, before, after)) return;
    Keys old = terms_of_row(layout, before, row_key);
    Keys new = terms_of_row(layout, after, row_key);
    put_terms(old, new, NO_BYTES, command + 1);
    put_terms(new, old, bytes_from(row_key, SPACE_BYTES), command + 1);
}

void entries_delete(Relation table, Row row, CommandId command) {
    List *indexes = layout_of_table(table)->indexes;
    TupleTableSlot *slot = indexes ? row_slot(table, row.value) : NULL;
    foreach_ptr(IndexLayout, layout, indexes) delete_from(layout, row, slot, command);
}

bool entries_update(Relation table, Row old, TupleTableSlot *before, Row new, TupleTableSlot *after, CommandId command,
                    bool renews_all) {
    Assert(row_lives_in(old, new.value) && !row_is_version(old, new.value));
    TableLayout *of_table = layout_of_table(table);
    bool has_moved = !bytes_equal(old.key, new.key);
    bool needs_entries = has_moved;
    List *kept = of_table->primary && !has_moved ? list_make1_oid(of_table->primary->index) : NIL;
    foreach_ptr(IndexLayout, layout, of_table->indexes) {
        /* The deferred check of an own version ends with it, so the next version needs one. */
        bool may_await_check = layout->is_guarded && slot_is_current_xact_tuple(before);
        if (layout_has_terms(layout) && !layout->has_stamps && !layout->may_drift && !has_moved && !renews_all) {
            update_terms(layout, new.key, before, after, command);
            kept = lappend_oid(kept, layout->index);
        } else if (has_moved || may_await_check || renews_all || columns_differ(layout->inputs, before, after)) {
            guard_lock_update(layout, before, after);
            delete_from(layout, old, before, command);
            needs_entries = true;
        } else {
            kept = lappend_oid(kept, layout->index);
        }
    }
    if (!needs_entries) return false;
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    kept = list_copy(kept);
    MemoryContextSwitchTo(caller);
    list_free(unchanged.indexes);
    unchanged.indexes = kept;
    unchanged.version = row_head(new.value).version;
    return true;
}
