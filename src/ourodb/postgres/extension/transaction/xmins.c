/* Shows SQL an xmin that rises over all servers, as syncing and optimistic locking need it.
 *
 * A row's own xmin is its server's local id, by which PostgreSQL's foreign keys and ON CONFLICT know it as theirs. SQL
 * is shown the row's *global writer* (rows.h) instead: the global id of its transaction, or else a bound that stands in
 * for one. The writers of a table whose xmin is read always take an id (xmin_marks.c).
 *
 * Catalogs and temporary tables lie in local heaps, and have only local ids. Their 32 bits can equal a global id's.
 * Where that would do harm, they are shifted.
 */

#include "xmins.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/imports.h"
#include "../base/servers.h"
#include "../format/keys.h"
#include "buffer.h"
#include "global_xids.h"
#include "transaction.h"
#include "xmin_marks.h"

#include "access/sysattr.h"
#include "access/xact.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "catalog/pg_shdepend.h"
#include "miscadmin.h"
#include "utils/expandedrecord.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/relfilenumbermap.h"
#include "utils/snapmgr.h"

enum { SHIFT_OF_SHOWN = 1 << 29, TEMPORARY_WRITERS_MAX = 1 << 16 };

typedef struct {
    TransactionId local;
    TransactionId global;
} XidPair;

/* The session's latest transactions with temporary tables, whose rows keep the local id. Indexed by that id. */
static XidPair temporary_writers[TEMPORARY_WRITERS_MAX];

static SystemColumnReader read_heap_slot, read_buffer_slot;

static TransactionId shown_as_foreign(TransactionId xmin) {
    global_xid_avoid(xmin);
    bool seems_own = xmin == (TransactionId)global_xid_if_assigned() || TransactionIdIsCurrentTransactionId(xmin);
    return seems_own ? Max(xmin + SHIFT_OF_SHOWN, FirstNormalTransactionId) : xmin;
}

/* Whether PostgreSQL's executor itself is reading xmin, as ON CONFLICT does to recognize its own rows, and so needs the
 * local xid. Only the memory context tells: the executor's own code runs in "ExecutorState", and SQL expressions run in
 * others.
 */
static bool is_read_by_executor(void) { return strcmp(CurrentMemoryContext->name, "ExecutorState") == 0; }

static TransactionId xmin_in_heap(HeapTuple row) {
    TransactionId xmin = HeapTupleHeaderGetRawXmin(row->t_data);
    if (!TransactionIdIsNormal(xmin)) return xmin;
    if (TransactionIdIsCurrentTransactionId(xmin))
        return xmin == GetTopTransactionIdIfAny() && !is_read_by_executor() ? global_xid_assign() : xmin;
    XidPair writer = temporary_writers[xmin % TEMPORARY_WRITERS_MAX];
    return shown_as_foreign(row->t_tableOid >= FirstNormalObjectId && writer.local == xmin ? writer.global : xmin);
}

/* A commit between the snapshot and the mark may have the xmin of the version that it has replaced, or one below the
 * highest that this reader sees. The reader would then overlook that commit for good.
 */
static void check_snapshot(Oid table, XminMark mark) {
    if (is_standby || !ActiveSnapshotSet()) return;
    Moment moment = *view_of(GetActiveSnapshot()).moment;
    if (moment_time(moment) < mark.since && !moment_is_past(moment))
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("the snapshot is older than the first read of xmin in \"%s\"", get_rel_name(table)),
                errhint("The transaction will succeed if retried."));
}

/* A history trigger takes a row for its transaction's own if its xmin lies within a snapshot's bounds. A committed row's
 * may lie there, since a bound lags behind the ids. So to such a trigger the row is frozen. Without a mark, so is a row
 * that has no id: no client has seen its xmin, and a trigger alone shouldn't make the table's writers pay.
 */
static bool is_frozen_for_trigger(Oid table, TransactionId writer) {
    return global_snapshot_was_shown() || (global_xid_is_bound(writer) && !xmin_marks_cover(table));
}

static TransactionId xmin_in_store(HeapTuple row, bool is_for_trigger) {
    TransactionId local = HeapTupleHeaderGetRawXmin(row->t_data);
    Oid table = row->t_tableOid;
    if (!TransactionIdIsNormal(local)) return local;
    bool is_own = row_header_is_own(row->t_data);
    if (is_read_by_executor()) return is_own ? local : shown_as_foreign(local);
    if (is_own) return local == GetTopTransactionIdIfAny() ? global_xid_assign() : global_xid_of_savepoint(local, true);
    TransactionId writer = row_header_global_writer(row->t_data);
    if (is_for_trigger && is_frozen_for_trigger(table, writer)) return FrozenTransactionId;
    if (is_for_trigger && TransactionIdIsValid(writer)) return writer;
    XminMark mark = xmin_mark_of(table);
    if (!is_for_trigger) check_snapshot(table, mark);
    return TransactionIdIsValid(writer) ? writer : mark.floor;
}

/* Row locks are kept at the leaders. Only an upsert's RETURNING has an xmax, which tells its updates from its inserts. */
static TransactionId xmax_in_store(HeapTuple row) {
    if (row->t_tableOid >= FirstNormalObjectId && !row_header_is_own(row->t_data))
        refuse("xmax of a row that another transaction has written", "pg_locks shows who waits for whom.");
    return row->t_data->t_infomask & HEAP_XMAX_INVALID ? InvalidTransactionId : HeapTupleHeaderGetRawXmax(row->t_data);
}

/* These rows are made up from what the store has of the objects, which doesn't name their writers. */
static bool is_of_large_object(HeapTuple row) {
    Oid table = row->t_tableOid;
    return HeapTupleHeaderGetRawXmin(row->t_data) == FrozenTransactionId &&
           (table == LargeObjectRelationId || table == LargeObjectMetadataRelationId ||
            table == SharedDependRelationId);
}

/* `is_local`: the row lies in one of PostgreSQL's own heap pages, and not in the store. */
static Datum shown_column(HeapTuple row, bool is_local, bool is_for_trigger, int column, Datum stored) {
    if (column == MinTransactionIdAttributeNumber && is_of_large_object(row))
        refuse("xmin in the catalogs of large objects", "Leave that column out.");
    if (column == MinTransactionIdAttributeNumber)
        return TransactionIdGetDatum(is_local ? xmin_in_heap(row) : xmin_in_store(row, is_for_trigger));
    if (column != MaxTransactionIdAttributeNumber) return stored;
    TransactionId xmax = is_local ? DatumGetTransactionId(stored) : xmax_in_store(row);
    bool is_own = global_xid_if_assigned() && xmax == GetTopTransactionIdIfAny();
    return TransactionIdGetDatum(is_own ? global_xid_if_assigned() : xmax);
}

/* A copy of a heap's row may lie in any kind of slot, as after RETURNING or in a recheck. But a row from the store never
 * has a valid pointer in t_ctid.
 */
static bool is_in_heap(HeapTuple row) { return ItemPointerIsValid(&row->t_data->t_ctid); }

static Datum read_slot(TupleTableSlot *slot, int column, bool *is_null) {
    Datum stored = (TTS_IS_BUFFERTUPLE(slot) ? read_buffer_slot : read_heap_slot)(slot, column, is_null);
    HeapTuple row = ((HeapTupleTableSlot *)slot)->tuple;
    return shown_column(row, TTS_IS_BUFFERTUPLE(slot) || is_in_heap(row), false, column, stored);
}

/* Replaces expanded_record_fetch_field in PL/pgSQL, which reads OLD.xmin and NEW.xmin without a tuple slot, and so
 * bypasses read_slot.
 */
static Datum read_record(ExpandedRecordHeader *record, int column, bool *is_null) {
    Datum stored = expanded_record_fetch_field(record, column, is_null);
    if (column > 0 || *is_null) return stored;
    return shown_column(record->fvalue, is_in_heap(record->fvalue), true, column, stored);
}

/* The table whose rows lie in a space, or InvalidOid. */
static Oid table_of(const Space *space) {
    uint64 numbers = bytes_word(space_prefix(space), 0);
    if (numbers >> 32 != MyDatabaseId || (Oid)numbers < FirstNormalObjectId) return InvalidOid;
    Oid relation = RelidByRelfilenumber(InvalidOid, (Oid)numbers);
    char kind = get_rel_relkind(relation);
    return kind == RELKIND_RELATION || kind == RELKIND_MATVIEW ? relation : InvalidOid;
}

static bool is_written(const Space *space) { return space->write_count > 0 || space->last_loaded.data; }

/* Returns the id that a row lacks, or InvalidTransactionId. Only a savepoint whose xmin was shown has an id of its own. */
static TransactionId lacking_id(Row row) {
    bool is_own = row.value.length >= (int)(sizeof(RowHead) + SizeofHeapTupleHeader) &&
                  !key_is_of_long_value(row.key) && row_is_own(row.value);
    TransactionId id = is_own ? global_xid_of_savepoint(row_fields(row.value).t_xmin, false) : InvalidTransactionId;
    return is_own && row_global_writer(row.value) != id ? id : InvalidTransactionId;
}

static void stamp_buffered_rows(Space *space) {
    TreePlace gap = buffer_start(space);
    for (BufferItem *item; (item = buffer_step(&gap, false));) {
        TransactionId id = item->write ? lacking_id((Row){item->key, item->write->value}) : InvalidTransactionId;
        if (TransactionIdIsValid(id)) row_set_global_writer(item->write->value, id);
    }
}

static void stamp_loaded_rows(Space *space) {
    MemoryContext caller = CurrentMemoryContext;
    Span rest = {key_after_long_values(space_prefix(space)), span_under(space_prefix(space)).end};
    while (!span_is_empty(rest)) {
        scratch_begin();
        Row *rows;
        int count = gateway_scan(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, &rest, false, PAGE_ROWS_MAX, &rows);
        for (int i = 0; i < count; i++) {
            TransactionId id = lacking_id(rows[i]);
            if (TransactionIdIsValid(id) && !item_write_seen(buffer_find(rows[i].key), InvalidCommandId))
                row_set_global_writer(buffer_put(rows[i].key, rows[i].value, FirstCommandId)->write->value, id);
        }
        buffer_relieve(space_prefix(space));
        rest.first = bytes_copy(caller, rest.first);
        scratch_end();
    }
}

static bool has_written_marked_table(void) {
    CommandCounterIncrement();
    foreach_ptr(Space, space, buffer_spaces()) {
        Oid table = is_written(space) ? table_of(space) : InvalidOid;
        if (OidIsValid(table) && xmin_marks_cover(table)) return true;
    }
    return false;
}

void xmins_before_commit(void) {
    bool has_bounds = global_xid_has_stored_bounds();
    if (has_bounds && !global_xid_if_assigned() && xmin_marks_begin_commit() && has_written_marked_table())
        global_xid_assign();
    XidPair own = {GetTopTransactionIdIfAny(), global_xid_if_assigned()};
    if (!TransactionIdIsValid(own.global)) return;
    if (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) temporary_writers[own.local % TEMPORARY_WRITERS_MAX] = own;
    if (!has_bounds && !global_xids_of_savepoints()) return;
    CommandCounterIncrement();
    foreach_ptr(Space, space, buffer_spaces()) {
        if (!is_written(space) || !OidIsValid(table_of(space))) continue;
        stamp_buffered_rows(space);
        if (space->last_loaded.data) stamp_loaded_rows(space);
    }
}

void xmins_init(void) {
    xmin_marks_init();
    read_heap_slot = builtin_replace_system_columns(&TTSOpsHeapTuple, read_slot);
    read_buffer_slot = builtin_replace_system_columns(&TTSOpsBufferHeapTuple, read_slot);
    void *plpgsql = load_external_function("$libdir/plpgsql", "plpgsql_call_handler", true, NULL);
    import_replace_in_library(plpgsql, "expanded_record_fetch_field", (pg_funcptr_t)read_record);
}
