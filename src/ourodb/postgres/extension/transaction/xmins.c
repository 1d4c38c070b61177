/* Keeps a row's xmin equal to its writer's global id, and different from the ids that it could be mistaken for.
 *
 * Until the commit a row has the local id, by which PostgreSQL's foreign keys and ON CONFLICT know it as their own.
 * Only SQL is shown the global id, and the commit stores that. The rows of a savepoint keep its own id, as in
 * PostgreSQL.
 *
 * Each server has its own counter, so the 32 bits of two transactions can be equal. Where that would do harm, one of
 * the two is shifted.
 */

#include "xmins.h"

#include "../base/builtins.h"
#include "../base/imports.h"
#include "../format/keys.h"
#include "buffer.h"
#include "global_xids.h"

#include "access/sysattr.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/expandedrecord.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/relfilenumbermap.h"

/* They differ, so that an xmin that was shown for a row never matches its next version. */
enum { SHIFT_OF_SHOWN = 1 << 29, SHIFT_OF_STORED = 1 << 30 };

enum { TEMPORARY_WRITERS_MAX = 1 << 16, COMMANDS_MAX = 1 << 24 };

typedef struct {
    TransactionId local;
    TransactionId global;
} XidPair;

/* The session's latest transactions with temporary tables, whose rows keep the local id. Indexed by that id. */
static XidPair temporary_writers[TEMPORARY_WRITERS_MAX];

/* The session may ask for its id just after it has read an own row's xmin. That read then has to take the id. */
static bool compares_with_id;

/* The commands whose rows have shown the local id. A client may hold it for optimistic locking, so they keep it. */
static Bitmapset *kept_commands;

static SystemColumnReader read_heap_slot, read_buffer_slot;

static TransactionId shifted(TransactionId xid, uint32 shift) { return Max(xid + shift, FirstNormalTransactionId); }

void xmins_expect_comparisons(void) { compares_with_id = true; }

static bool keeps_local_id(CommandId command) {
    return !global_xid_if_assigned() || bms_is_member(command % COMMANDS_MAX, kept_commands);
}

/* Returns the xmin that SQL sees for a row that this transaction has written. A subtransaction's row shows its own xid.
 * A trigger that reads OLD.xmin or NEW.xmin probably compares it with pg_current_xact_id(), so it gets the global xid.
 * The client doesn't see that read, so it leaves `kept_commands` alone: the set of commands whose rows have shown the
 * client the local xid, and must be stored with it.
 */
static TransactionId shown_as_own(HeapTupleHeader header, bool is_for_trigger) {
    TransactionId xmin = HeapTupleHeaderGetRawXmin(header);
    CommandId command = HeapTupleHeaderGetRawCommandId(header);
    if (xmin != GetTopTransactionIdIfAny()) return xmin;
    if (is_for_trigger) return global_xid_assign();
    bool shows_local = !compares_with_id && keeps_local_id(command);
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    kept_commands = (shows_local ? bms_add_member : bms_del_member)(kept_commands, command % COMMANDS_MAX);
    MemoryContextSwitchTo(caller);
    return shows_local ? xmin : global_xid_assign();
}

static TransactionId shown_as_foreign(TransactionId xmin) {
    global_xid_avoid(xmin);
    bool seems_own = xmin == (TransactionId)global_xid_if_assigned() || TransactionIdIsCurrentTransactionId(xmin);
    return seems_own ? shifted(xmin, SHIFT_OF_SHOWN) : xmin;
}

/* Whether PostgreSQL's executor itself is reading xmin, as ON CONFLICT does to recognize its own rows, and so needs the
 * local xid. Only the memory context tells: the executor's own code runs in "ExecutorState", and SQL expressions run in
 * others.
 */
static bool is_read_by_executor(void) { return strcmp(CurrentMemoryContext->name, "ExecutorState") == 0; }

/* Returns the xmin to show for a row. `is_local`: the row lies in one of PostgreSQL's own heap pages, as those of
 * catalogs and temporary tables do, and not in the store.
 */
static TransactionId shown_xmin(HeapTuple row, bool is_local, bool is_for_trigger) {
    TransactionId xmin = HeapTupleHeaderGetRawXmin(row->t_data);
    if (!TransactionIdIsNormal(xmin)) return xmin;
    if (is_local ? TransactionIdIsCurrentTransactionId(xmin) : row_header_is_own(row->t_data))
        return is_read_by_executor() ? xmin : shown_as_own(row->t_data, is_for_trigger);
    XidPair writer = temporary_writers[xmin % TEMPORARY_WRITERS_MAX];
    bool was_global = is_local && row->t_tableOid >= FirstNormalObjectId && writer.local == xmin;
    return shown_as_foreign(was_global ? writer.global : xmin);
}

static Datum shown_column(HeapTuple row, bool is_local, bool is_for_trigger, int column, Datum stored) {
    if (column == MinTransactionIdAttributeNumber)
        return TransactionIdGetDatum(shown_xmin(row, is_local, is_for_trigger));
    bool is_own_xmax = column == MaxTransactionIdAttributeNumber && global_xid_if_assigned() &&
                       DatumGetTransactionId(stored) == GetTopTransactionIdIfAny();
    return is_own_xmax ? TransactionIdGetDatum(global_xid_if_assigned()) : stored;
}

static Datum read_slot(TupleTableSlot *slot, int column, bool *is_null) {
    Datum stored = (TTS_IS_BUFFERTUPLE(slot) ? read_buffer_slot : read_heap_slot)(slot, column, is_null);
    HeapTuple row = ((HeapTupleTableSlot *)slot)->tuple;
    return shown_column(row, TTS_IS_BUFFERTUPLE(slot), false, column, stored);
}

/* Replaces expanded_record_fetch_field in PL/pgSQL, which reads OLD.xmin and NEW.xmin without a tuple slot, and so
 * bypasses read_slot. With no slot type to go by, t_ctid tells where the row is from: it is a valid pointer only in a
 * row from a local heap page (a catalog or a temporary table), and not in one from the store.
 */
static Datum read_record(ExpandedRecordHeader *record, int column, bool *is_null) {
    Datum stored = expanded_record_fetch_field(record, column, is_null);
    if (column > 0 || *is_null) return stored;
    return shown_column(record->fvalue, ItemPointerIsValid(&record->fvalue->t_data->t_ctid), true, column, stored);
}

static bool holds_rows(const Space *space) {
    uint64 numbers = bytes_word(space_prefix(space), 0);
    if (numbers >> 32 != MyDatabaseId || (Oid)numbers < FirstNormalObjectId) return false;
    char kind = get_rel_relkind(RelidByRelfilenumber(InvalidOid, (Oid)numbers));
    return kind == RELKIND_RELATION || kind == RELKIND_MATVIEW;
}

static bool may_be_row(Bytes value) { return value.length >= (int)(sizeof(RowHead) + SizeofHeapTupleHeader); }

/* Returns the xmin with which the commit is to store a row, or InvalidTransactionId if the row needs no change.
 * `former` is the committed version that the row replaces. If that has the same xmin, the new one is shifted, so that
 * optimistic locking by xmin notices the update.
 */
static TransactionId final_xmin(Row row, Bytes former) {
    if (!may_be_row(row.value) || key_is_of_long_value(row.key) || !row_is_own(row.value)) return InvalidTransactionId;
    TransactionId local = row_fields(row.value).t_xmin;
    bool stays_local = local != GetTopTransactionIdIfAny() || keeps_local_id(row_fields(row.value).t_field3.t_cid);
    TransactionId xmin = stays_local ? local : global_xid_if_assigned();
    if (may_be_row(former) && row_fields(former).t_xmin == xmin) xmin = shifted(xmin, SHIFT_OF_STORED);
    return xmin == local ? InvalidTransactionId : xmin;
}

static void stamp_buffered_rows(Space *space) {
    bool is_table = false;
    TreePlace gap = buffer_start(space);
    for (BufferItem *item; (item = buffer_step(&gap, false));) {
        if (!item->write) continue;
        Row row = {item->key, item->write->value};
        TransactionId xmin = final_xmin(row, item->grant ? item->grant->stored : NO_BYTES);
        if (!TransactionIdIsValid(xmin)) continue;
        is_table = is_table || holds_rows(space);
        if (!is_table) return;
        row_set_xmin(row.value, xmin);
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
            TransactionId xmin = final_xmin(rows[i], NO_BYTES);
            if (TransactionIdIsValid(xmin) && !item_write_seen(buffer_find(rows[i].key), InvalidCommandId))
                row_set_xmin(buffer_put(rows[i].key, rows[i].value, FirstCommandId)->write->value, xmin);
        }
        buffer_relieve(space_prefix(space));
        rest.first = bytes_copy(caller, rest.first);
        scratch_end();
    }
}

void xmins_before_commit(void) {
    XidPair own = {GetTopTransactionIdIfAny(), global_xid_if_assigned()};
    bool is_global = TransactionIdIsValid(own.global);
    compares_with_id |= is_global && kept_commands;
    if (is_global) CommandCounterIncrement();
    if (is_global && !kept_commands && MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE)
        temporary_writers[own.local % TEMPORARY_WRITERS_MAX] = own;
    foreach_ptr(Space, space, buffer_spaces()) {
        stamp_buffered_rows(space);
        if (is_global && space->last_loaded.data && holds_rows(space)) stamp_loaded_rows(space);
    }
}

static void on_transaction(XactEvent event, void *argument) {
    if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT) kept_commands = NULL;
}

void xmins_init(void) {
    RegisterXactCallback(on_transaction, NULL);
    read_heap_slot = builtin_replace_system_columns(&TTSOpsHeapTuple, read_slot);
    read_buffer_slot = builtin_replace_system_columns(&TTSOpsBufferHeapTuple, read_slot);
    void *plpgsql = load_external_function("$libdir/plpgsql", "plpgsql_call_handler", true, NULL);
    import_replace_in_library(plpgsql, "expanded_record_fetch_field", (pg_funcptr_t)read_record);
}
