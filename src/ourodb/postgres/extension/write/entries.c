/* Adds and deletes the entries of indexes, and finds conflicting rows.
 *
 * A strict index has one key for equal values, and claims it (unique_checks.c). In a guarded index, rows that may
 * conflict have entries under one prefix. A transaction locks its guard (guards.c) before it adds or deletes one of
 * them, and then compares the rows themselves (conflicts.c). Both steps join the statement's claims, where they can.
 *
 * In a strict index that is invalid, a key may be another row's, or no row's any more, so a claim also looks at the key's
 * owner. Keys with nulls are claimed there too, since the index's validation relies on the lock of each entry.
 */

#include "entries.h"

#include "../format/index_entries.h"
#include "../format/keys.h"
#include "../format/terms.h"
#include "../scan/cell_search.h"
#include "../scan/entry_checks.h"
#include "../scan/lapses.h"
#include "../transaction/statement.h"
#include "conflicts.h"
#include "guards.h"
#include "rechecks.h"
#include "unique_checks.h"

#include "access/xact.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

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

/* Like claim_or_find in an invalid index. An outdated entry leaves its key free, but only once the key is locked. */
static Row claim_or_find_owner(Relation table, IndexLayout *layout, Bytes key) {
    BufferItem *item = buffer_find(key);
    /* A pending deletion may yet bring another row's entry back. */
    if (item && item->write && !item->grant) claims_settle();
    bool is_held = item_is_held(item, LockTupleExclusive);
    Bytes value = item && item->write ? item->write->value : claim(key);
    if (value.length == 0) return (Row){0};
    Row row = {.key = bytes_join(relation_space(table), value)};
    row.value = transaction_get_one(view_of(SnapshotSelf), row.key);
    if (entry_is_of_row(table, layout, key, row)) return row;
    return is_held ? (Row){0} : entry_owner(table, layout, lock_entry(key));
}

/* Returns the row that has a key of a strict index, or else holds the key. */
static Row claim_or_find(Relation table, IndexLayout *layout, Bytes key) {
    Assert(layout->is_strict);
    if (layout->is_invalid) return claim_or_find_owner(table, layout, key);
    for (;;) {
        Write *write = item_write_seen(buffer_find(key), InvalidCommandId);
        /* A pending deletion may yet bring another row's entry back. */
        if (write && write->value.length == 0 && layout->may_drift && !buffer_find(key)->grant && claims_settle())
            continue;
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
        row.value = transaction_get_one(view, row.key);
        if (entry_is_of_row(table, layout, key, row)) return row;
        /* An own row whose claim is pending may hide the entry's. */
        if (item && claims_settle()) continue;
        /* A commit between the two reads has changed the entry too. */
        if (!bytes_equal(transaction_get_one(view, key), value)) continue;
        if (!layout->may_drift) entry_report_outdated(layout);
        Pair locked = lock_entry(key);
        if (!locked.value.data || entry_is_left_over(table, layout, view_of(SnapshotSelf), locked)) return (Row){0};
    }
}

Row entry_find_twin(Relation table, Relation index, ReadView view, const Datum *values, const bool *nulls,
                    Bytes row_key) {
    Bytes guard = key_of_values(layout_of_index(index), values, nulls);
    Cursor *cursor = cursor_open(table);
    cursor_start(cursor, view, search_under(guard), true);
    Row twin = {0};
    for (const Row *row; !twin.value.data && (row = cursor_step(cursor, ForwardScanDirection));) {
        scratch_begin();
        bool is_twin = !bytes_equal(row->key, row_key) && row_conflicts(table, index, *row, values, nulls);
        scratch_end();
        if (is_twin)
            twin = (Row){bytes_copy(CurrentMemoryContext, row->key), bytes_copy(CurrentMemoryContext, row->value)};
    }
    cursor_close(cursor);
    return twin;
}

/* Earlier claims go first, as for the key of an entry. */
static void guard_lock(IndexLayout *layout, const Datum *values, const bool *nulls) {
    claims_settle();
    Guard guard = guard_for(layout, values, nulls);
    guards_lock(&guard, 1);
}

static Row guard_and_find(Relation table, Relation index, const Datum *values, const bool *nulls, Bytes row_key) {
    guard_lock(layout_of_index(index), values, nulls);
    return entry_find_twin(table, index, view_of(SnapshotSelf), values, nulls, row_key);
}

/* If ON CONFLICT goes on to wait for the twin's lock, it first gives the guard back (unique_checks.c). */
static Row find_twin_for_upsert(Relation table, Relation index, const Datum *values, const bool *nulls) {
    Statement *statement = current_statement;
    if (statement->spare_guard.data) pfree((char *)statement->spare_guard.data);
    statement->spare_guard = NO_BYTES;
    claims_settle();
    Guard guard = guard_for(layout_of_index(index), values, nulls);
    bool is_new = guard.key.data && !item_is_held(buffer_find(guard.key), LockTupleExclusive);
    Row twin = guard_and_find(table, index, values, nulls, NO_BYTES);
    if (is_new && twin.value.data && statement->memory)
        statement->spare_guard = bytes_copy(statement->memory, guard.key);
    return twin;
}

/* Answers ON CONFLICT from its batch's search of the store (upserts.c), and from the buffer. The batch holds the guard, so
 * no stored conflict has come or gone since. False if the transaction itself has changed the stored row.
 */
static bool answer_from_batch(Cursor *cursor, Relation index, Probe probe) {
    BufferItem *item = probe.conflict.value.data ? buffer_find(probe.conflict.key) : NULL;
    if (item && item->write && !row_is_version(probe.conflict, item->write->value)) return false;
    /* The lock will answer with this version. With another the executor tries for ever. */
    if (item_is_held(item, LockTupleShare)) {
        if (!row_lives_in(probe.conflict, item->grant->stored)) return false;
        probe.conflict.value = item->grant->stored;
    }
    conflict_find_own(cursor->table, index, &probe);
    cursor_start(cursor, view_of(SnapshotSelf), (Search){palloc0_object(Span), .count = 1, .is_exact = true}, false);
    cursor_answer(cursor, probe.conflict);
    return true;
}

bool entries_skip_search(Cursor *cursor, Relation index) {
    if (current_statement->checked_index != RelationGetRelid(index)) return false;
    current_statement->checked_index = InvalidOid;
    cursor_start(cursor, view_newest(), (Search){0}, false);
    return true;
}

void entries_find_conflicts(Cursor *cursor, Relation index, const Datum *values, const bool *nulls,
                            ScanKey conditions) {
    IndexLayout *layout = layout_of_index(index);
    const Probe *ahead = current_statement->probe_ahead;
    current_statement->probe_ahead = NULL;
    if (ahead && answer_from_batch(cursor, index, *ahead)) return;
    if (layout->format == FORMAT_EMPTY) {
        cursor_start(cursor, view_newest(), (Search){0}, false);
        return;
    }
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
    else cursor_answer(cursor, find_twin_for_upsert(cursor->table, index, values, nulls));
}

/* Writes the entries of terms, which the row's lock covers. NO_BYTES deletes them. */
static void put_terms(Keys terms, Keys except, Bytes value, CommandId seen_from) {
    for (int i = 0; i < terms.count; i++) {
        if (!keys_have(except, terms.keys[i])) buffer_put(terms.keys[i], value, seen_from);
    }
}

/* Returns the write of a new row. A later row of COPY's batch may have the same key, or this one may be pending
 * (modify.c).
 */
static Write *write_of(Row row, BufferItem **item) {
    *item = buffer_find(row.key);
    Write *write = *item ? (*item)->write : NULL;
    while (write && !row_is_version(row, write->value)) write = write->older;
    if (write) return write;
    Assert(statement_is(T_CopyStmt) && row_is_own(row.value));
    *item = buffer_put(row.key, row.value, row_fields(row.value).t_field3.t_cid + 1);
    return (*item)->write;
}

/* During REINDEX CONCURRENTLY two indexes hold the rows, and the executor enters a row into both. */
static void claim_row(Relation table, IndexLayout *layout, BufferItem *item, Write *write) {
    IndexLayout *primary = layout->is_primary ? layout : layout_of_table(table)->primary;
    if (write->is_claimed || !primary) return;
    write->is_claimed = true;
    claim_written(table, primary, item, write);
}

static void put_entry(Relation table, IndexLayout *layout, const Datum *values, const bool *nulls, Row row) {
    BufferItem *item;
    Write *write = write_of(row, &item);
    if (layout_has_terms(layout)) {
        put_terms(terms_of_values(layout, values, nulls, row.key), (Keys){0}, terms_value(layout, table, row),
                  write->seen_from);
    } else if (layout_has_lapsed(layout)) {
        lapse_mark(layout);
    } else if (layout->has_entries) {
        Pair entry = entry_of_values(layout, values, nulls, row.key);
        if (!entry.key.data) return;
        item = buffer_put(entry.key, entry.value, write->seen_from);
    }
    if (layout->holds_rows) claim_row(table, layout, item, write);
    else if (layout->is_strict && (layout->is_invalid || layout_constrains(layout, nulls)))
        claim_written(table, layout, item, write);
    if (layout->order) put_entry(table, layout->order, values, nulls, row);
}

/* After each insert into an exclusion constraint's index, the executor searches that index itself, unless a value is
 * null. Only that one search may be skipped: ON CONFLICT and a recheck search in the same way, and need a true answer.
 */
static void skip_next_search(const IndexLayout *layout, const bool *nulls) {
    if (current_statement->defers_claims && layout->info->ii_ExclusionOps && layout_constrains(layout, nulls))
        current_statement->checked_index = layout->index;
}

/* Whether ON CONFLICT has searched an index before this insert, and so holds the guard of a row without a conflict. The
 * executor says so only for a unique index. Without a conflict target, it has searched all.
 */
static bool is_searched_already(Relation index, IndexUniqueCheck check) {
    if (!index->rd_index->indimmediate) return false;
    if (check == UNIQUE_CHECK_PARTIAL) return true;
    PlanState *root = current_statement->plan;
    if (!root || !IsA(root, ModifyTableState) || root->state->es_auxmodifytables) return false;
    ModifyTable *insert = (ModifyTable *)root->plan;
    return insert->onConflictAction == ONCONFLICT_NOTHING && !insert->arbiterIndexes;
}

/* Leaves a new row's check to the statement's batch. False if the row has to be checked now. */
static bool check_later(Relation table, Relation index, const Datum *values, const bool *nulls, Row row,
                        IndexUniqueCheck check) {
    IndexLayout *layout = layout_of_index(index);
    bool is_immediate = index->rd_index->indimmediate;
    if (!current_statement->defers_claims || (!is_immediate && !recheck_may_come_late(table))) return false;
    if (!is_searched_already(index, check)) {
        BufferItem *item;
        Write *write = write_of(row, &item);
        claim_check(table, layout, guard_for(layout, values, nulls), item, write);
    }
    skip_next_search(layout, nulls);
    return true;
}

bool entry_insert(Relation table, Relation index, const Datum *values, const bool *nulls, Row row,
                  IndexUniqueCheck check) {
    IndexLayout *layout = layout_of_index(index);
    if (!layout->has_entries && !layout->holds_rows) return true;
    bool is_new = check != UNIQUE_CHECK_EXISTING;
    if (is_new && unchanged.version == row_head(row.value).version &&
        list_member_oid(unchanged.indexes, layout->index)) {
        skip_next_search(layout, nulls);
        return true;
    }
    if (is_new) put_entry(table, layout, values, nulls, row);
    if (!layout->is_guarded || !layout_constrains(layout, nulls)) return true;
    if (is_new && check_later(table, index, values, nulls, row, check)) return true;
    if (layout->info->ii_ExclusionOps || !guard_and_find(table, index, values, nulls, row.key).value.data) return true;
    if (check != UNIQUE_CHECK_PARTIAL) report_duplicate(table, layout->index, values, nulls, false);
    return false;
}

/* Deletes the key of a strict index that may be another row's. */
static void delete_if_own(const IndexLayout *layout, Bytes key, Row row, CommandId command) {
    BufferItem *item = buffer_find(key);
    bool may_batch = !space_is_private(buffer_space(key));
    bool is_untouched = !item || (!item->write && !item->grant);
    if (may_batch && (is_untouched || (layout->is_invalid && claim_may_delete_again(item)))) {
        claim_deleted_if_own(buffer_put(key, NO_BYTES, command + 1), buffer_find(row.key));
        return;
    }
    Bytes owner;
    /* In an invalid index a pending claim can wait, since it will see the rows as they were before this change. */
    if (layout->is_invalid && item && item->write && item->write->value.length > 0) owner = item->write->value;
    else owner = may_batch && item->grant ? transaction_lock(key, LockTupleExclusive, 0) : lock_entry(key).value;
    if (bytes_equal(owner, bytes_from(row.key, SPACE_BYTES))) buffer_put(key, NO_BYTES, command + 1);
}

/* Two updates that took the cells of their old and new versions in turn could deadlock, so these form one claim. */
static Guard guard_of_successor(IndexLayout *layout, TupleTableSlot *successor) {
    IndexValues own;
    if (!successor || !layout->boxes || !layout_values(layout, successor, &own)) return (Guard){0};
    return guard_for(layout, own.values, own.nulls);
}

/* `successor` is the row's new version, or NULL. */
static void delete_entry(Relation table, IndexLayout *layout, Row row, TupleTableSlot *slot, TupleTableSlot *successor,
                         CommandId command) {
    Assert(layout->has_entries);
    IndexValues old;
    if (!layout_values(layout, slot, &old)) return;
    Bytes entry = entry_of_values(layout, old.values, old.nulls, row.key).key;
    if (!entry.data) return;
    bool is_constrained = layout_constrains(layout, old.nulls);
    if (layout->is_strict && (layout->is_invalid || (layout->may_drift && is_constrained))) {
        delete_if_own(layout, entry, row, command);
        return;
    }
    BufferItem *item = buffer_put(entry, NO_BYTES, command + 1);
    if (!is_constrained) return;
    if (layout->is_strict) claim_deleted(item);
    else claim_guards(table, layout, guard_for(layout, old.values, old.nulls), guard_of_successor(layout, successor));
}

static void delete_from(Relation table, IndexLayout *layout, Row row, TupleTableSlot *slot, TupleTableSlot *successor,
                        CommandId command) {
    if (layout_has_terms(layout)) put_terms(terms_of_row(layout, slot, row.key), (Keys){0}, NO_BYTES, command + 1);
    else if (layout_has_lapsed(layout)) lapse_mark(layout);
    else delete_entry(table, layout, row, slot, successor, command);
    if (layout->order) delete_from(table, layout->order, row, slot, successor, command);
}

void entries_before_change(Relation table, Row row) {
    foreach_ptr(IndexLayout, layout, current_statement->claim_count > 0 ? layout_of_table(table)->indexes : NIL) {
        /* An index that the transaction hasn't written has no claims, and its functions needn't run. */
        if (!layout->may_drift || !layout->is_strict || !buffer_space(layout->space)) continue;
        BufferItem *item = buffer_find(entry_of_slot(layout, row_slot(table, row.value), row.key).key);
        if (!item || !item->write || item->grant) continue;
        /* A claim in an invalid index sees the row as it was. But the index may have been valid a moment ago. */
        if (!layout->is_invalid || claim_is_of_valid_index(item)) claims_settle();
    }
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
    foreach_ptr(IndexLayout, layout, indexes) delete_from(table, layout, row, slot, NULL, command);
}

bool entries_update(Relation table, Row old, TupleTableSlot *before, Row new, TupleTableSlot *after, CommandId command,
                    bool renews_all) {
    Assert(row_lives_in(old, new.value) && !row_is_version(old, new.value));
    TableLayout *of_table = layout_of_table(table);
    bool has_moved = !bytes_equal(old.key, new.key);
    bool needs_entries = has_moved;
    /* The order entries of a primary key are among the indexes below. */
    List *kept =
        of_table->primary && !of_table->primary->order && !has_moved ? list_make1_oid(of_table->primary->index) : NIL;
    foreach_ptr(IndexLayout, layout, of_table->indexes) {
        /* The deferred check of an own version ends with it, so the next version needs one. */
        bool may_await_check = layout->is_guarded && slot_is_current_xact_tuple(before);
        if (layout_has_terms(layout) && !layout->has_stamps && !layout->may_drift && !has_moved && !renews_all) {
            update_terms(layout, new.key, before, after, command);
            kept = lappend_oid(kept, layout->index);
        } else if (has_moved || may_await_check || renews_all || columns_differ(layout->inputs, before, after)) {
            delete_from(table, layout, old, before, after, command);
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
