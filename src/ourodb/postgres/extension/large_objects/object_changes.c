/* Wraps the heap's functions with which a query changes or locks a row of the two catalogs of large objects.
 *
 * Superusers do that in scripts, for example to give all objects a new owner. A ctid names only the row's key. So a row
 * counts as changed by another transaction if its lock finds another value than the statement's snapshot.
 */

#include "object_changes.h"

#include "../base/builtins.h"
#include "../format/rows.h"
#include "../transaction/buffer.h"
#include "../transaction/transaction.h"
#include "migration.h"
#include "object_rows.h"
#include "object_tuples.h"

#include "access/tableam.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

static TableAmRoutine heap; /* The functions that these wrap. */

/* The row whose newer version the executor has just locked, to test its conditions again. It then means that version. */
typedef struct {
    Oid catalog;
    ItemPointerData ctid;
    CommandId command;
    TransactionId transaction;
} Rechecked;

static Rechecked rechecked;

static bool is_rechecked(Relation catalog, ItemPointer ctid, CommandId command) {
    return rechecked.catalog == RelationGetRelid(catalog) && ItemPointerEquals(&rechecked.ctid, ctid) &&
           rechecked.command == command && rechecked.transaction == GetTopTransactionIdIfAny();
}

/* Returns the version of a row that a statement works on. The executor asks for it with SnapshotAny. */
static Pair version_of(Relation catalog, ItemPointer ctid, Snapshot snapshot) {
    if (!IsMVCCSnapshot(snapshot)) snapshot = GetActiveSnapshot();
    ReadView view = view_of(snapshot);
    if (is_rechecked(catalog, ctid, snapshot->curcid)) view.moment = view_newest().moment;
    Bytes key = object_ctid_key(RelationGetRelid(catalog), ctid);
    return (Pair){key, transaction_get_one(view, key)};
}

static bool fetch_version(Relation table, ItemPointer ctid, Snapshot snapshot, TupleTableSlot *slot) {
    if (!object_ctid_is_stored(table, ctid)) return heap.tuple_fetch_row_version(table, ctid, snapshot, slot);
    scratch_begin();
    Pair row = version_of(table, ctid, snapshot);
    if (row.value.data) object_tuple_show(table, row, slot);
    scratch_end();
    return row.value.data != NULL;
}

static bool is_valid_ctid(TableScanDesc scan, ItemPointer ctid) {
    return object_ctid_is_stored(scan->rs_rd, ctid) || heap.tuple_tid_valid(scan, ctid);
}

static void find_latest_version(TableScanDesc scan, ItemPointer ctid) {
    if (!object_ctid_is_stored(scan->rs_rd, ctid)) heap.tuple_get_latest_tid(scan, ctid);
}

/* Locks a key as object_rows.c would, and fills in its newest value. False: FLAG_NO_WAIT has failed. */
static bool lock_pair(Relation catalog, Pair *row, LockTupleMode mode, int flags) {
    Pair object = {.key = object_key(object_key_first(row->key))};
    if (RelationGetRelid(catalog) == LargeObjectRelationId &&
        !transaction_lock_stored(&object, 1, LockTupleKeyShare, flags))
        return false;
    if (!transaction_lock_stored(row, 1, mode, flags)) return false;
    row->value = transaction_lock(row->key, mode, 0);
    return true;
}

/* Locks a row that a scan has found, and tells what has become of it. `row` gets its newest version. */
static TM_Result lock_found(Relation catalog, ItemPointer ctid, Snapshot snapshot, CommandId command,
                            LockTupleMode mode, int flags, Pair *row, TM_FailureData *failure) {
    objects_begin_write();
    *row = version_of(catalog, ctid, snapshot);
    Bytes seen = row->value;
    *failure = (TM_FailureData){.ctid = *ctid, .cmax = InvalidCommandId};
    if (!lock_pair(catalog, row, mode, flags)) return TM_WouldBlock;
    Write *own = item_write_seen(buffer_find(row->key), InvalidCommandId);
    if (own && own->seen_from > command) {
        failure->cmax = own->seen_from - 1;
        return TM_SelfModified;
    }
    if (!row->value.data) return TM_Deleted;
    return bytes_equal(seen, row->value) ? TM_Ok : TM_Updated;
}

static TM_Result lock_row(Relation table, ItemPointer ctid, Snapshot snapshot, TupleTableSlot *slot, CommandId command,
                          LockTupleMode mode, LockWaitPolicy policy, uint8 flags, TM_FailureData *failure) {
    if (!object_ctid_is_stored(table, ctid))
        return heap.tuple_lock(table, ctid, snapshot, slot, command, mode, policy, flags, failure);
    scratch_begin();
    Pair row;
    int lock_flags = policy == LockWaitBlock ? 0 : FLAG_NO_WAIT;
    TM_Result result = lock_found(table, ctid, snapshot, command, mode, lock_flags, &row, failure);
    if (result == TM_WouldBlock && policy == LockWaitError)
        ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE),
                errmsg("could not obtain lock on row in relation \"%s\"", RelationGetRelationName(table)));
    if (result == TM_Updated && flags & TUPLE_LOCK_FLAG_FIND_LAST_VERSION) {
        rechecked = (Rechecked){RelationGetRelid(table), *ctid, snapshot->curcid, GetTopTransactionId()};
        failure->traversed = true;
        result = TM_Ok;
    }
    if (result == TM_Ok) object_tuple_show(table, row, slot);
    scratch_end();
    return result;
}

/* Replaces the value of a locked key. The write has the statement's command, whatever its functions have done since. */
static void replace(Relation catalog, Pair row, Bytes value, CommandId command) {
    Oid oid = object_key_first(row.key);
    if (RelationGetRelid(catalog) == LargeObjectMetadataRelationId)
        object_replace_roles(object_decode(oid, row.value), object_decode(oid, value));
    buffer_put(row.key, value, command + 1);
}

static Pair pair_in(Relation catalog, TupleTableSlot *slot) {
    slot_getallattrs(slot);
    Pair pair = object_tuple_pair(RelationGetRelid(catalog), slot->tts_values, slot->tts_isnull);
    slot->tts_tid = object_ctid_of(RelationGetRelid(catalog), pair.key);
    slot->tts_tableOid = RelationGetRelid(catalog);
    return pair;
}

static void add(Relation catalog, Pair new, CommandId command) {
    Pair former = {.key = new.key};
    lock_pair(catalog, &former, LockTupleExclusive, 0);
    if (former.value.data) object_report_duplicate(RelationGetRelid(catalog), new.key);
    replace(catalog, former, new.value, command);
}

static bool inserts_into_store(Relation table) {
    if (!is_large_object_catalog(RelationGetRelid(table)) || !IsUnderPostmaster) return false;
    objects_begin_write();
    return true;
}

static void insert_row(Relation table, TupleTableSlot *slot, CommandId command, int options,
                       struct BulkInsertStateData *state) {
    if (!inserts_into_store(table)) {
        heap.tuple_insert(table, slot, command, options, state);
        return;
    }
    scratch_begin();
    add(table, pair_in(table, slot), command);
    scratch_end();
}

static void insert_rows(Relation table, TupleTableSlot **slots, int count, CommandId command, int options,
                        struct BulkInsertStateData *state) {
    if (!inserts_into_store(table)) heap.multi_insert(table, slots, count, command, options, state);
    else
        for (int i = 0; i < count; i++) insert_row(table, slots[i], command, options, state);
}

static TM_Result delete_row(Relation table, ItemPointer ctid, CommandId command, Snapshot snapshot, Snapshot crosscheck,
                            bool waits, TM_FailureData *failure, bool is_moved) {
    if (!object_ctid_is_stored(table, ctid))
        return heap.tuple_delete(table, ctid, command, snapshot, crosscheck, waits, failure, is_moved);
    scratch_begin();
    Pair row;
    TM_Result result = lock_found(table, ctid, snapshot, command, LockTupleExclusive, 0, &row, failure);
    if (result == TM_Ok) replace(table, row, NO_BYTES, command);
    scratch_end();
    return result;
}

static TM_Result update_row(Relation table, ItemPointer ctid, TupleTableSlot *slot, CommandId command,
                            Snapshot snapshot, Snapshot crosscheck, bool waits, TM_FailureData *failure,
                            LockTupleMode *mode, TU_UpdateIndexes *indexes) {
    if (!object_ctid_is_stored(table, ctid))
        return heap.tuple_update(table, ctid, slot, command, snapshot, crosscheck, waits, failure, mode, indexes);
    scratch_begin();
    Pair row, new = pair_in(table, slot);
    bool keeps_key = bytes_equal(new.key, object_ctid_key(RelationGetRelid(table), ctid));
    *mode = keeps_key ? LockTupleNoKeyExclusive : LockTupleExclusive;
    *indexes = TU_None;
    TM_Result result = lock_found(table, ctid, snapshot, command, *mode, 0, &row, failure);
    if (result == TM_Ok) replace(table, row, keeps_key ? new.value : NO_BYTES, command);
    if (result == TM_Ok && !keeps_key) add(table, new, command);
    scratch_end();
    return result;
}

static Pair pair_of(Relation catalog, HeapTuple tuple) {
    Datum values[Natts_pg_largeobject];
    bool nulls[Natts_pg_largeobject];
    heap_deform_tuple(tuple, RelationGetDescr(catalog), values, nulls);
    return object_tuple_pair(RelationGetRelid(catalog), values, nulls);
}

/* Returns the newest version of a row, and raises the errors of PostgreSQL's simple_heap_update. */
static Pair lock_existing(Relation catalog, Bytes key, LockTupleMode mode, CommandId command) {
    Pair row = {.key = key};
    lock_pair(catalog, &row, mode, 0);
    Write *own = item_write_seen(buffer_find(key), InvalidCommandId);
    if (own && own->seen_from > command) elog(ERROR, "tuple already updated by self");
    if (!row.value.data) elog(ERROR, "tuple concurrently deleted");
    return row;
}

void object_change_row(Relation catalog, ItemPointer ctid, HeapTuple tuple) {
    scratch_begin();
    CommandId command = GetCurrentCommandId(true);
    Bytes key = ctid ? object_ctid_key(RelationGetRelid(catalog), ctid) : NO_BYTES;
    Pair new = tuple ? pair_of(catalog, tuple) : (Pair){0};
    bool keeps_key = ctid && tuple && bytes_equal(key, new.key);
    if (ctid) {
        Pair row = lock_existing(catalog, key, keeps_key ? LockTupleNoKeyExclusive : LockTupleExclusive, command);
        if (tuple && object_tuple_is_outdated(tuple, ctid, row.value)) elog(ERROR, "tuple concurrently updated");
        replace(catalog, row, keeps_key ? new.value : NO_BYTES, command);
    }
    if (tuple && !keeps_key) add(catalog, new, command);
    if (tuple) object_tuple_mark(RelationGetRelid(catalog), new, tuple);
    scratch_end();
}

void object_changes_init(void) {
    const TableAmRoutine *method = GetHeapamTableAmRoutine();
    heap = *method;
    builtin_replace_entry(&method->tuple_fetch_row_version, (pg_funcptr_t)fetch_version);
    builtin_replace_entry(&method->tuple_tid_valid, (pg_funcptr_t)is_valid_ctid);
    builtin_replace_entry(&method->tuple_get_latest_tid, (pg_funcptr_t)find_latest_version);
    builtin_replace_entry(&method->tuple_lock, (pg_funcptr_t)lock_row);
    builtin_replace_entry(&method->tuple_insert, (pg_funcptr_t)insert_row);
    builtin_replace_entry(&method->multi_insert, (pg_funcptr_t)insert_rows);
    builtin_replace_entry(&method->tuple_delete, (pg_funcptr_t)delete_row);
    builtin_replace_entry(&method->tuple_update, (pg_funcptr_t)update_row);
}
