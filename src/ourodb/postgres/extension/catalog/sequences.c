/* Reads and sets a sequence's local page, and stores its key.
 *
 * PostgreSQL's own sequence gives the numbers, so rights, currval, CACHE, pg_dump and pg_sequences need no code. But
 * its page is local, and other servers don't have it. So each sequence also has a key in the store, which the page
 * follows (counted_sequences.c).
 *
 * CREATE, ALTER and RESTART give a sequence new storage, and so a new key. No other transaction counts there until the
 * commit, which stores the exact value. A rollback returns to the old storage and its key.
 */

#include "sequences.h"

#include "../base/errors.h"
#include "../format/catalog_keys.h"
#include "../format/rows.h"
#include "../transaction/oids.h"
#include "../transaction/transaction.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_sequence.h"
#include "catalog/pg_type.h"
#include "commands/sequence.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/rel.h"

enum { SEQUENCE_MAGIC = 0x1717 };

static Form_pg_sequence_data counter_in(Page page) {
    if (*(uint32 *)PageGetSpecialPointer(page) != SEQUENCE_MAGIC) refuse_server("its page of a sequence differs");
    HeapTupleData row = {.t_data = (HeapTupleHeader)PageGetItem(page, PageGetItemId(page, FirstOffsetNumber))};
    return (Form_pg_sequence_data)GETSTRUCT(&row);
}

SequenceValue sequence_read_page(Relation sequence) {
    Buffer buffer = ReadBuffer(sequence, 0);
    LockBuffer(buffer, BUFFER_LOCK_SHARE);
    Form_pg_sequence_data counter = counter_in(BufferGetPage(buffer));
    SequenceValue value = {counter->last_value, counter->is_called};
    UnlockReleaseBuffer(buffer);
    return value;
}

void sequence_lock_value(Relation sequence) {
    LockDatabaseObject(SequenceRelationId, RelationGetRelid(sequence), 0, ExclusiveLock);
}

void sequence_unlock_value(Relation sequence) {
    UnlockDatabaseObject(SequenceRelationId, RelationGetRelid(sequence), 0, ExclusiveLock);
}

static Pair stored_pair(Relation sequence, int64 last_value, bool is_called) {
    Bytes value = counter_encode((SequenceValue){last_value, is_called});
    return (Pair){catalog_key(MyDatabaseId, KEY_SEQUENCE, sequence->rd_locator.relNumber), value};
}

void sequence_store_value(Relation sequence, int64 last_value, bool is_called) {
    Pair pair = stored_pair(sequence, last_value, is_called);
    gateway_commit(CONNECTION_SIDE, NULL, 0, &pair, 1);
}

bool sequence_is_in_store(Relation sequence) {
    return !RelationUsesLocalBuffers(sequence) && !relation_has_new_storage(sequence);
}

void sequence_set_page(Relation sequence, SequenceValue value, int64 logged) {
    Buffer buffer = ReadBuffer(sequence, 0);
    LockBuffer(buffer, BUFFER_LOCK_EXCLUSIVE);
    Form_pg_sequence_data counter = counter_in(BufferGetPage(buffer));
    counter->last_value = value.last_value;
    counter->is_called = value.is_called;
    counter->log_cnt = logged;
    MarkBufferDirty(buffer);
    UnlockReleaseBuffer(buffer);
}

void sequence_publish(Oid oid) {
    Relation sequence = RelationIdGetRelation(oid);
    if (relation_has_new_storage(sequence)) {
        oids_check_own(sequence->rd_locator.relNumber);
        SequenceValue state = sequence_read_page(sequence);
        Pair pair = stored_pair(sequence, state.last_value, state.is_called);
        transaction_put(pair.key, pair.value);
    }
    RelationClose(sequence);
}

static HeapTuple frozen_counter(int64 last_value, bool is_called) {
    TupleDesc columns = CreateTemplateTupleDesc(SEQ_COL_LASTCOL);
    TupleDescInitBuiltinEntry(columns, SEQ_COL_LASTVAL, "last_value", INT8OID, -1, 0);
    TupleDescInitBuiltinEntry(columns, SEQ_COL_LOG, "log_cnt", INT8OID, -1, 0);
    TupleDescInitBuiltinEntry(columns, SEQ_COL_CALLED, "is_called", BOOLOID, -1, 0);
    Datum values[] = {Int64GetDatum(last_value), Int64GetDatum(0), BoolGetDatum(is_called)};
    bool nulls[SEQ_COL_LASTCOL] = {false};
    HeapTuple row = heap_form_tuple(columns, values, nulls);
    row->t_data->t_choice.t_heap = (HeapTupleFields){.t_xmin = FrozenTransactionId};
    row->t_data->t_infomask |= HEAP_XMIN_FROZEN | HEAP_XMAX_INVALID;
    ItemPointerSet(&row->t_data->t_ctid, 0, FirstOffsetNumber);
    return row;
}

void sequence_adopt(SMgrRelation file, Bytes value) {
    uint64 number;
    bytes_require(value, sizeof number + sizeof(bool), "sequence");
    memcpy(&number, value.data, sizeof number);
    HeapTuple row = frozen_counter(pg_ntoh64(number), value.data[sizeof number]);
    PGIOAlignedBlock page;
    PageInit(page.data, BLCKSZ, sizeof(uint32));
    *(uint32 *)PageGetSpecialPointer(page.data) = SEQUENCE_MAGIC;
    PageAddItem(page.data, (Item)row->t_data, row->t_len, FirstOffsetNumber, false, false);
    smgrextend(file, MAIN_FORKNUM, 0, page.data, true);
}
