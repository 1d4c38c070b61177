/* Turns PostgreSQL's tuples into stored values, and back. A stored table has no TOAST table, so values lie inline. */

#include "rows.h"

#include "../base/gateway.h"

#include "access/heaptoast.h"
#include "access/toast_internals.h"
#include "access/xact.h"
#include "common/pg_prng.h"
#include "utils/memutils.h"

RowHead row_new_head(void) {
    static uint64 last;
    if (last == 0) last = pg_prng_uint64(&pg_global_prng_state);
    last++;
    return (RowHead){last, (uint32)last << 1, (uint32)last};
}

static HeapTuple compress_long_values(HeapTuple tuple, TupleDesc columns) {
    Datum *values = palloc_array(Datum, columns->natts);
    bool *nulls = palloc_array(bool, columns->natts);
    heap_deform_tuple(tuple, columns, values, nulls);
    for (int i = 0; i < columns->natts; i++) {
        Form_pg_attribute column = TupleDescAttr(columns, i);
        bool may_compress = column->attstorage == TYPSTORAGE_EXTENDED || column->attstorage == TYPSTORAGE_MAIN;
        if (nulls[i] || column->attlen != -1 || !may_compress) continue;
        Pointer value = DatumGetPointer(values[i]);
        if (VARATT_IS_COMPRESSED(value) || VARSIZE_ANY(value) <= TOAST_TUPLE_THRESHOLD) continue;
        Datum shorter = toast_compress_datum(values[i], column->attcompression);
        if (DatumGetPointer(shorter)) values[i] = shorter;
    }
    return heap_form_tuple(columns, values, nulls);
}

Bytes row_value(RowHead head, HeapTuple tuple, TupleDesc columns, CommandId command) {
    if (HeapTupleHasExternal(tuple)) tuple = toast_flatten_tuple(tuple, columns);
    if (tuple->t_len > TOAST_TUPLE_THRESHOLD) tuple = compress_long_values(tuple, columns);
    if (sizeof head + tuple->t_len > VALUE_BYTES_MAX)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("a row of %u bytes is over OuroDB's limit of %d MiB", tuple->t_len, VALUE_BYTES_MAX >> 20),
                errhint("Split the value over several rows."));
    Assert(!HeapTupleHasExternal(tuple));
    Bytes value = bytes_join((Bytes){(char *)&head, sizeof head}, (Bytes){(char *)tuple->t_data, tuple->t_len});
    HeapTupleHeader header = (HeapTupleHeader)(value.data + sizeof head);
    header->t_choice.t_heap = (HeapTupleFields){GetCurrentTransactionId(), InvalidTransactionId, {command}};
    header->t_infomask = (header->t_infomask & ~HEAP_XACT_MASK) | HEAP_XMAX_INVALID;
    header->t_infomask2 &= ~HEAP2_XACT_MASK;
    ItemPointerSetInvalid(&header->t_ctid);
    return value;
}

Bytes row_copy(Bytes value, HeapTuple tuple, TupleDesc columns) {
    Bytes copy = row_value(row_head(value), tuple, columns, FirstCommandId);
    memcpy((char *)copy.data + sizeof(RowHead), value.data + sizeof(RowHead), sizeof(HeapTupleFields));
    return copy;
}

HeapTupleFields row_fields(Bytes value) {
    Assert(value.length >= (int)(sizeof(RowHead) + sizeof(HeapTupleFields)));
    HeapTupleFields fields;
    memcpy(&fields, value.data + sizeof(RowHead), sizeof fields);
    return fields;
}

bool row_is_own(Bytes value) { return TransactionIdIsCurrentTransactionId(row_fields(value).t_xmin); }

void row_mark_after_move(Bytes value) {
    Assert(value.length > 0 && PointerIsAligned(value.data, uint64));
    ((RowHead *)value.data)->birth |= BIRTH_AFTER_MOVE;
}

void row_show(Oid table, Bytes value, ItemPointer ctid, TupleTableSlot *slot) {
    bytes_require(value, sizeof(RowHead) + SizeofHeapTupleHeader, "row");
    Bytes stored = bytes_from(value, sizeof(RowHead));
    ItemPointerData place = ctid ? *ctid : (ItemPointerData){0};
    HeapTuple tuple = MemoryContextAlloc(slot->tts_mcxt, HEAPTUPLESIZE + stored.length);
    *tuple =
        (HeapTupleData){stored.length, place, table, memcpy((char *)tuple + HEAPTUPLESIZE, stored.data, stored.length)};
    ExecForceStoreHeapTuple(tuple, slot, true);
    slot->tts_tid = place;
    slot->tts_tableOid = table;
}

TupleTableSlot *row_slot(Relation table, Bytes value) {
    TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsHeapTuple);
    /* The open table keeps its descriptor. */
    ReleaseTupleDesc(slot->tts_tupleDescriptor);
    row_show(RelationGetRelid(table), value, NULL, slot);
    return slot;
}

void scratch_begin(void) {
    MemoryContextSwitchTo(AllocSetContextCreate(CurrentMemoryContext, "OuroDB scratch", ALLOCSET_DEFAULT_SIZES));
}

void scratch_end(void) {
    Assert(strcmp(CurrentMemoryContext->name, "OuroDB scratch") == 0);
    MemoryContextDelete(MemoryContextSwitchTo(MemoryContextGetParent(CurrentMemoryContext)));
}
