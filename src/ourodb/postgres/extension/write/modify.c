/* Inserts, updates, deletes and locks rows.
 *
 * A change first locks its row, and tells PostgreSQL what has become of the version that the plan read. The executor
 * does the rest of each isolation level: it tests the newer version again, or raises an error.
 */

#include "modify.h"

#include "../base/activity.h"
#include "../feed/capture.h"
#include "../format/keys.h"
#include "../transaction/buffer.h"
#include "../transaction/global_xids.h"
#include "../transaction/long_handles.h"
#include "../transaction/statement.h"
#include "copying.h"
#include "entries.h"
#include "foreign_keys.h"
#include "long_values.h"
#include "row_movement.h"
#include "taken_rows.h"
#include "unique_checks.h"

#include "pgstat.h"
#include "storage/proc.h"

/* A request to lock a version of a row. */
typedef struct {
    Relation table;
    Row row;
    CommandId command;
    LockTupleMode mode;
    bool waits;
    Snapshot crosscheck;
} Attempt;

static LocalTransactionId last_to_end_a_row;

bool row_is_visible(Row row, Snapshot snapshot) {
    if (!row.value.data) return false;
    if (snapshot->snapshot_type == SNAPSHOT_ANY) return true;
    if (!IsMVCCSnapshot(snapshot)) {
        /* PostgreSQL asks only of rows that others can't change: the checks of constraints skip those that are gone. */
        Write *write = item_write_seen(buffer_find(row.key), InvalidCommandId);
        if (write) return row_is_version(row, write->value);
        if (!space_is_private(buffer_space(row.key)) || last_to_end_a_row != MyProc->vxid.lxid) return true;
    }
    return row_is_version(row, transaction_get_one(view_of(snapshot), row.key));
}

static TM_Result judge_absence(Relation table, Row row, Bytes stored) {
    Departure departure = move_departure_of(table, row, stored);
    if (departure == ROW_WAS_DELETED) return TM_Deleted;
    if (departure == ROW_CHANGED_PARTITION) move_refuse_to_follow();
    /* Under another key the row can't meet the statement's condition. */
    if (!IsolationUsesXactSnapshot() && row_head(row.value).version == current_statement->sought_version)
        return TM_Deleted;
    ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
            errmsg("could not serialize access due to concurrent update"),
            IsolationUsesXactSnapshot() ? 0 : errdetail("Another transaction changed the row's primary key."));
}

void modify_refuse_if_moved(Relation table, Row row) {
    if (space_is_private(buffer_space(row.key)) || item_write_seen(buffer_find(row.key), InvalidCommandId)) return;
    Row now = row;
    transaction_lock_rows(&now, 1, LockTupleKeyShare, 0);
    judge_absence(table, row, now.value);
}

/* KEY SHARE lets others delete a row's long values, so only a moment keeps them. */
static Row with_moment(Relation table, Row locked) {
    if (row_long_count(locked.value) == 0) return locked;
    ReadView view = view_of(SnapshotSelf);
    Row row = {locked.key, transaction_get_one(view, locked.key)};
    /* Only after a lost lock, with which the transaction can't commit. */
    if (!row_lives_in(locked, row.value) || row_head(row.value).keyed != row_head(locked.value).keyed) return locked;
    handles_expect(table, row, *view.moment);
    return row;
}

/* Locks a version that another transaction wrote. */
static TM_Result take_stored(const Attempt *attempt, bool is_overwritten, TM_FailureData *failure) {
    Assert(!space_is_private(buffer_space(attempt->row.key)));
    Row row = attempt->row;
    Row now = row;
    if (!lock_after_claims(transaction_lock_rows, &now, attempt->mode, attempt->waits ? 0 : FLAG_NO_WAIT))
        return TM_WouldBlock;
    if (!row_lives_in(row, now.value)) return judge_absence(attempt->table, row, now.value);
    if (row_is_version(row, now.value)) return TM_Ok;
    bool has_same_keys = row_head(now.value).keyed == row_head(row.value).keyed;
    if (attempt->mode == LockTupleKeyShare && has_same_keys && !is_overwritten) return TM_Ok;
    if (attempt->mode == LockTupleKeyShare && !is_overwritten) now = with_moment(attempt->table, now);
    failure->ctid = ctid_keep(attempt->table, now, KEEP_IDENTITY);
    return TM_Updated;
}

/* An own insert needs no lock, but an own update may need a stronger one. */
static TM_Result take_own(const Attempt *attempt, const BufferItem *item) {
    Assert(item && item->write);
    Row row = attempt->row;
    if (!item->grant) return TM_Ok;
    int flags = attempt->waits ? 0 : FLAG_NO_WAIT;
    return lock_after_claims(transaction_lock_stored, &row, attempt->mode, flags) ? TM_Ok : TM_WouldBlock;
}

/* Locks a version, and answers as a heap would: the executor has a different course for each result. */
static TM_Result take(const Attempt *attempt, ItemPointer ctid, TM_FailureData *failure) {
    Row row = attempt->row;
    entries_before_change(attempt->table, row);
    *failure = (TM_FailureData){.ctid = *ctid, .cmax = InvalidCommandId};
    BufferItem *item = buffer_find(row.key);
    Write *own = item ? item->write : NULL;
    Write *successor = NULL;
    for (; own && !row_is_version(row, own->value); own = own->older) successor = own;
    if (own && own->seen_from > attempt->command) return TM_Invisible;
    TM_Result result = TM_Ok;
    /* The plan skips a version that the transaction has ended, so its lock stays as weak as it is. */
    Attempt needed = *attempt;
    if (successor) needed.mode = LockTupleKeyShare;
    if (own) result = take_own(&needed, item);
    else if (!space_is_private(buffer_space(row.key))) result = take_stored(&needed, successor != NULL, failure);
    /* KEY SHARE takes a version that another transaction has updated, whatever this one has done to the newer one. */
    if (result == TM_Updated && successor && attempt->mode == LockTupleKeyShare &&
        row_head(item->grant->stored).keyed == row_head(row.value).keyed)
        return TM_Ok;
    if (result != TM_Ok) return result;
    if (successor) {
        failure->xmax = GetCurrentTransactionId();
        failure->cmax = successor->seen_from - 1;
        return TM_SelfModified;
    }
    return attempt->crosscheck && !own && !row_is_visible(row, attempt->crosscheck) ? TM_Updated : TM_Ok;
}

static Bytes primary_key_of(IndexLayout *primary, TupleTableSlot *slot) {
    Assert(primary->holds_rows);
    IndexValues key;
    layout_values(primary, slot, &key);
    return key_of_values(primary, key.values, key.nulls);
}

/* Only later commands see the row, as in a heap. Else an UPDATE would meet its own new versions. */
static BufferItem *put_row(Relation table, Bytes key, RowHead head, TupleTableSlot *slot, CommandId command,
                           Bytes former) {
    HeapTuple tuple = ExecFetchSlotHeapTuple(slot, false, NULL);
    BufferItem *item = buffer_put(key, long_values_store(table, head, tuple, command, former), command + 1);
    item->write->has_own_entries = current_statement->of_rules != NULL;
    return item;
}

static Row row_in(const BufferItem *item) { return (Row){item->key, item->write->value}; }

/* Sets the system columns, which RETURNING can read. */
static void stamp(Relation table, TupleTableSlot *slot, ItemPointerData ctid, CommandId command, bool was_locked) {
    slot->tts_tid = ctid;
    slot->tts_tableOid = RelationGetRelid(table);
    if (!TTS_IS_HEAPTUPLE(slot) && !TTS_IS_BUFFERTUPLE(slot)) return;
    HeapTuple tuple = ExecFetchSlotHeapTuple(slot, true, NULL);
    row_header_set_writer(tuple->t_data, command);
    tuple->t_self = ctid;
    tuple->t_tableOid = slot->tts_tableOid;
    /* Applications tell the update of an upsert from its insert by xmax. */
    if (!was_locked) return;
    HeapTupleHeaderSetXmax(tuple->t_data, GetCurrentTransactionId());
    tuple->t_data->t_infomask &= ~HEAP_XMAX_INVALID;
}

/* The primary key's claim follows with the entries of the other indexes. */
static Row insert_row(Relation table, TupleTableSlot *slot, CommandId command) {
    IndexLayout *primary = layout_of_table(table)->primary;
    Bytes key = primary ? primary_key_of(primary, slot) : key_hidden(table);
    pgstat_count_heap_insert(table, 1);
    activity_count_rows(table, ROWS_WRITTEN, 1);
    return row_in(put_row(table, key, row_new_head(), slot, command, NO_BYTES));
}

/* Makes a row that joins the buffer only with its first entry, lest it hide a stored row from earlier rows' checks. */
static Row pending_row(Relation table, TupleTableSlot *slot, CommandId command) {
    pgstat_count_heap_insert(table, 1);
    activity_count_rows(table, ROWS_WRITTEN, 1);
    Bytes value =
        long_values_store(table, row_new_head(), ExecFetchSlotHeapTuple(slot, false, NULL), command, NO_BYTES);
    Bytes key = primary_key_of(layout_of_table(table)->primary, slot);
    return (Row){bytes_copy(current_statement->batch_memory, key), bytes_copy(current_statement->batch_memory, value)};
}

void modify_insert(Relation table, TupleTableSlot *slot, CommandId command, int options,
                   struct BulkInsertStateData *bulk) {
    if (bulk && copying_line() > 0) {
        modify_insert_many(table, &slot, 1, command, options, bulk);
        return;
    }
    scratch_begin();
    Row row = insert_row(table, slot, command);
    capture_change(table, NO_BYTES, slot);
    /* The other bulk inserts fill a new table, which has neither indexes nor triggers yet, and seldom a reader. */
    if (bulk && table->rd_refcnt == 1) buffer_relieve(relation_space(table));
    else stamp(table, slot, ctid_keep(table, row, KEEP_IDENTITY), command, false);
    scratch_end();
}

void modify_insert_many(Relation table, TupleTableSlot **slots, int count, CommandId command, int options,
                        struct BulkInsertStateData *bulk) {
    scratch_begin();
    Row *rows;
    BorrowedRows *borrowed = copying_begin_batch(table, count, &rows);
    Keeping keeping = table->trigdesc ? keeping_of_changes(table) : KEEP_NONE;
    TableLayout *layout = layout_of_table(table);
    if (layout->has_exclusion) keeping = KEEP_IDENTITY;
    for (int i = 0; i < count; i++) {
        rows[i] = layout->has_guards && layout->primary ? pending_row(table, slots[i], command)
                                                        : insert_row(table, slots[i], command);
        ItemPointerData ctid =
            keeping == KEEP_NONE ? borrowed_rows_ctid(borrowed, i) : ctid_keep(table, rows[i], keeping);
        stamp(table, slots[i], ctid, command, false);
        capture_change(table, NO_BYTES, slots[i]);
    }
    scratch_end();
}

void modify_insert_speculative(Relation table, TupleTableSlot *slot, CommandId command, int options,
                               struct BulkInsertStateData *bulk, uint32 token) {
    modify_insert(table, slot, command, options, NULL);
}

/* The search for conflicts has locked what it found free. */
void modify_complete_speculative(Relation table, TupleTableSlot *slot, uint32 token, bool has_succeeded) {
    if (!has_succeeded) elog(ERROR, "a row of \"%s\" conflicts only after its insert", RelationGetRelationName(table));
}

/* The buffer's copy of an own version, because a claim may have marked it. */
static Row as_marked(Row row) {
    Write *write = item_write_seen(buffer_find(row.key), InvalidCommandId);
    return write ? (Row){row.key, write->value} : row;
}

TM_Result modify_delete(Relation table, ItemPointer ctid, CommandId command, Snapshot snapshot, Snapshot crosscheck,
                        bool waits, TM_FailureData *failure, bool changes_partition) {
    scratch_begin();
    Row row = ctid_row(table, ctid);
    TM_Result result = take(&(Attempt){table, row, command, LockTupleExclusive, waits, crosscheck}, ctid, failure);
    if (result == TM_Updated) current_statement->spared_version = row_head(row.value).version;
    if (result == TM_Ok) {
        global_xid_before_write();
        move_away(table, as_marked(row), changes_partition ? ROW_CHANGED_PARTITION : ROW_WAS_DELETED, (Row){0},
                  command);
        if (!changes_partition) taken_rows_note_delete(table, row);
        entries_delete(table, row, command);
        foreign_keys_note_parent(table, ctid);
        capture_change(table, row.value, NULL);
        long_values_give_up(table, row.value);
        last_to_end_a_row = MyProc->vxid.lxid;
        pgstat_count_heap_delete(table);
        activity_count_rows(table, ROWS_WRITTEN, 1);
    }
    scratch_end();
    return result;
}

/* Whether the later actions of a rule find the entries of another version (cursor.c). */
static bool is_ahead_of_rules(Row row, Snapshot snapshot) {
    Snapshot shared = current_statement->of_rules;
    if (!shared || space_is_private(buffer_space(row.key))) return false;
    if (item_write_seen(buffer_find(row.key), InvalidCommandId)) return false;
    return (snapshot != shared || ctid_was_locked(row)) && !row_is_visible(row, shared);
}

static Row replace_row(Relation table, Row old, TupleTableSlot *slot, CommandId command, bool changes_keys,
                       bool renews_entries) {
    IndexLayout *primary = layout_of_table(table)->primary;
    Bytes key = primary && changes_keys ? primary_key_of(primary, slot) : old.key;
    bool has_moved = !bytes_equal(key, old.key);
    RowHead head = row_new_head();
    head.birth = row_head(as_marked(old).value).birth & ~(has_moved ? BIRTH_AFTER_MOVE : 0);
    if (!changes_keys) head.keyed = row_head(old.value).keyed;
    BufferItem *item = put_row(table, key, head, slot, command, old.value);
    item->write->is_claimed = !has_moved;
    if (has_moved) move_away(table, as_marked(old), ROW_CHANGED_KEY, row_in(item), command);
    else if (!renews_entries) item->write->has_own_entries &= item->write->older && item->write->older->has_own_entries;
    last_to_end_a_row = MyProc->vxid.lxid;
    return row_in(item);
}

TM_Result modify_update(Relation table, ItemPointer ctid, TupleTableSlot *slot, CommandId command, Snapshot snapshot,
                        Snapshot crosscheck, bool waits, TM_FailureData *failure, LockTupleMode *mode,
                        TU_UpdateIndexes *indexes) {
    scratch_begin();
    Row old = ctid_row(table, ctid);
    TupleTableSlot *before = row_slot(table, old.value);
    bool changes_keys = columns_differ(RelationGetIndexAttrBitmap(table, INDEX_ATTR_BITMAP_KEY), before, slot);
    *mode = changes_keys ? LockTupleExclusive : LockTupleNoKeyExclusive;
    *indexes = TU_None;
    TM_Result result = take(&(Attempt){table, old, command, *mode, waits, crosscheck}, ctid, failure);
    if (result == TM_Ok) {
        bool renews_entries = is_ahead_of_rules(old, snapshot);
        Row new = replace_row(table, old, slot, command, changes_keys, renews_entries);
        if (entries_update(table, old, before, new, slot, command, renews_entries)) *indexes = TU_All;
        if (changes_keys) foreign_keys_note_parent(table, ctid);
        stamp(table, slot, ctid_keep(table, new, KEEP_IDENTITY), command, ctid_was_locked(old));
        capture_change(table, old.value, slot);
        pgstat_count_heap_update(table, *indexes == TU_None, false);
        activity_count_rows(table, ROWS_WRITTEN, 1);
    }
    scratch_end();
    return result;
}

/* A heap's delete keeps no lock on an outdated row. Ours keeps it for the second try, unless that wants a weaker one:
 * MERGE locks the newer version as for an update, and only then chooses its action again.
 */
static void undo_lock_of_delete(Row row, LockTupleMode next_mode) {
    bool is_spared = current_statement->spared_version == row_head(row.value).version;
    if (is_spared && next_mode < LockTupleExclusive) transaction_give_back(&row, 1);
    current_statement->spared_version = 0;
}

/* Whether a lock may belong to a batch: that of an upsert, or that of an UPDATE's row before its triggers. */
static bool may_be_locked_ahead(void) {
    PlanState *plan = current_statement->plan;
    return current_statement->is_locked_ahead ||
           (plan && IsA(plan, ModifyTableState) && ((ModifyTableState *)plan)->operation == CMD_UPDATE &&
            !plan->state->es_subplanstates);
}

/* Whether the statement's claims must be settled before a row is locked: the lock may wait, or the executor may go on
 * to test a newer version, which reads.
 */
static bool needs_settled_claims(Row row, LockTupleMode mode, uint8 flags) {
    BufferItem *item = buffer_find(row.key);
    /* A row that the transaction has written has no newer version, and take_own settles before it waits. */
    if (item && item->write) return false;
    if (!item_is_held(item, mode)) return true;
    /* Only LockRows passes this flag. */
    bool is_of_query = flags & TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS;
    return !may_be_locked_ahead() && !(is_of_query && row_is_version(row, item->grant->stored));
}

/* A heap looks at the holders of the version that it was given, and not at those of a newer one. */
static bool is_outdated(Row row, LockTupleMode mode) {
    if (item_write_seen(buffer_find(row.key), InvalidCommandId)) return false;
    Bytes now = transaction_get_one(view_of(SnapshotSelf), row.key);
    if (!row_lives_in(row, now)) return true;
    return mode == LockTupleKeyShare ? row_head(now).keyed != row_head(row.value).keyed : !row_is_version(row, now);
}

/* Once a heap follows another transaction's update, it goes on through this transaction's changes to the row's end. */
static TM_Result follow_own_changes(Row row, TM_FailureData *failure) {
    const Write *last = move_last_write(row);
    if (last->leaves_partition) move_refuse_to_follow();
    if (last->value.length == 0) return TM_Deleted;
    /* A later command than the executor's own is an error. */
    failure->cmax = last->seen_from - 1;
    return TM_SelfModified;
}

TM_Result modify_lock(Relation table, ItemPointer ctid, Snapshot snapshot, TupleTableSlot *slot, CommandId command,
                      LockTupleMode mode, LockWaitPolicy policy, uint8 flags, TM_FailureData *failure) {
    scratch_begin();
    if (current_statement->spared_version) undo_lock_of_delete(ctid_row(table, ctid), mode);
    Attempt attempt = {table, ctid_row(table, ctid), command, mode, policy == LockWaitBlock, NULL};
    if (needs_settled_claims(attempt.row, mode, flags)) claims_settle();
    Row asked = attempt.row;
    TM_Result result = policy == LockWaitSkip ? taken_rows_add(table, asked, mode) : TM_Ok;
    if (result == TM_Ok) result = take(&attempt, ctid, failure);
    if (result != TM_Ok && policy == LockWaitSkip) taken_rows_remove(asked);
    if (result == TM_WouldBlock && IsolationUsesXactSnapshot() && is_outdated(asked, mode))
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("could not serialize access due to concurrent update"));
    if (result == TM_WouldBlock && policy == LockWaitError)
        ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE),
                errmsg("could not obtain lock on row in relation \"%s\"", RelationGetRelationName(table)));
    if (result == TM_Updated && flags & TUPLE_LOCK_FLAG_FIND_LAST_VERSION) {
        *ctid = failure->ctid;
        attempt.row = ctid_row(table, ctid);
        result = take(&attempt, ctid, failure);
        failure->traversed = true;
        if (result == TM_SelfModified) result = follow_own_changes(attempt.row, failure);
    }
    if (result == TM_Ok) ctid_note_lock(attempt.row);
    row_show(RelationGetRelid(table), attempt.row.value, ctid, slot);
    scratch_end();
    return result;
}
