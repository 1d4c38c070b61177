/* Turns PostgreSQL's tuples into stored values, and back. */

#include "rows.h"

#include "../base/gateway.h"

#include "access/detoast.h"
#include "access/xact.h"
#include "common/pg_prng.h"
#include "utils/memutils.h"

/* The first part of a tuple's header, up to t_ctid, names its writer. */
enum { WRITER_BYTES = offsetof(HeapTupleHeaderData, t_infomask2) };

static uint32 (*number_of)(Oid, LongValue);

void rows_init(uint32 (*number)(Oid table, LongValue)) { number_of = number; }

RowHead row_new_head(void) {
    static uint64 last;
    if (last == 0) last = pg_prng_uint64(&pg_global_prng_state);
    last++;
    return (RowHead){last, (uint32)last << 1, (uint32)last};
}

Bytes row_tuple(Bytes value) {
    int count = row_long_count(value);
    int tail = count > 0 ? count * sizeof(LongValue) + sizeof(uint16) : 0;
    bytes_require(value, sizeof(RowHead) + SizeofHeapTupleHeader + tail, "row");
    return (Bytes){value.data + sizeof(RowHead), value.length - sizeof(RowHead) - tail};
}

LongValue row_long_value(Bytes value, int position) {
    Assert(0 <= position && position < row_long_count(value));
    Bytes tuple = row_tuple(value);
    LongValue apart;
    memcpy(&apart, tuple.data + tuple.length + position * sizeof apart, sizeof apart);
    bytes_require(tuple, Min(apart.offset, VALUE_BYTES_MAX) + TOAST_POINTER_SIZE, "row");
    return apart;
}

bool row_has_long_values_only_in(Bytes value, uint64 columns) {
    int count = row_long_count(value);
    const char *list = value.data + sizeof(RowHead) + row_tuple(value).length;
    for (int i = 0; i < count; i++) {
        uint16 column;
        memcpy(&column, list + i * sizeof(LongValue) + offsetof(LongValue, column), sizeof column);
        if (column >= 64 || !(columns >> column & 1)) return false;
    }
    return true;
}

static void set_pointer(HeapTuple tuple, LongValue apart, Oid table, uint32 number) {
    char *pointer = (char *)tuple->t_data + apart.offset + VARHDRSZ_EXTERNAL;
    memcpy(pointer + offsetof(varatt_external, va_valueid), &number, sizeof number);
    memcpy(pointer + offsetof(varatt_external, va_toastrelid), &table, sizeof table);
}

bool row_pointer_number(const struct varlena *value, uint32 *number) {
    if (!VARATT_IS_EXTERNAL_ONDISK(value)) return false;
    varatt_external pointer;
    VARATT_EXTERNAL_GET_POINTER(pointer, value);
    *number = pointer.va_valueid;
    return pointer.va_toastrelid == TABLE_OF_POINTERS;
}

Bytes row_value(RowHead head, HeapTuple tuple, TupleDesc columns, CommandId command, LongValue *apart, int count) {
    Assert(HeapTupleHasExternal(tuple) == (count > 0));
    for (int i = 0; i < count; i++) {
        Pointer pointer = DatumGetPointer(heap_getattr(tuple, apart[i].column + 1, columns, &(bool){false}));
        apart[i].offset = pointer - (char *)tuple->t_data;
        set_pointer(tuple, apart[i], InvalidOid, 0);
    }
    Bytes value = bytes_join((Bytes){(char *)&head, sizeof head}, (Bytes){(char *)tuple->t_data, tuple->t_len});
    if (count > 0) {
        Bytes list = {(char *)apart, count * sizeof *apart};
        value = bytes_join(value, bytes_join(list, (Bytes){(char *)&(uint16){count}, sizeof(uint16)}));
    }
    HeapTupleHeader header = (HeapTupleHeader)(value.data + sizeof head);
    row_header_set_writer(header, command);
    header->t_infomask2 &= ~HEAP2_XACT_MASK;
    return value;
}

void row_finish_copy(Bytes copy, Bytes original, bool is_new_version) {
    memcpy((char *)copy.data + sizeof(RowHead), original.data + sizeof(RowHead), WRITER_BYTES);
    if (is_new_version) ((RowHead *)copy.data)->version = row_new_head().version;
}

HeapTupleFields row_fields(Bytes value) {
    Assert(value.length >= (int)(sizeof(RowHead) + sizeof(HeapTupleFields)));
    HeapTupleFields fields;
    memcpy(&fields, value.data + sizeof(RowHead), sizeof fields);
    return fields;
}

static BlockNumber own_epoch(void) { return EpochFromFullTransactionId(GetTopFullTransactionId()); }

bool row_header_is_own(const HeapTupleHeaderData *header) {
    return TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetRawXmin(header)) &&
           ItemPointerGetBlockNumberNoCheck(&header->t_ctid) == own_epoch();
}

bool row_is_own(Bytes value) {
    Assert(value.length >= (int)sizeof(RowHead) + WRITER_BYTES);
    HeapTupleHeaderData header;
    return row_header_is_own(memcpy(&header, value.data + sizeof(RowHead), WRITER_BYTES));
}

void row_header_set_writer(HeapTupleHeader header, CommandId command) {
    header->t_choice.t_heap = (HeapTupleFields){GetCurrentTransactionId(), InvalidTransactionId, {command}};
    header->t_infomask = (header->t_infomask & ~HEAP_XACT_MASK) | HEAP_XMAX_INVALID;
    ItemPointerSet(&header->t_ctid, own_epoch(), InvalidOffsetNumber);
}

void row_set_global_writer(Bytes value, TransactionId writer) {
    HeapTupleHeaderSetXmax(row_header_in_place(value), writer);
}

void row_mark_after_move(Bytes value) {
    Assert(value.length > 0 && PointerIsAligned(value.data, uint64));
    ((RowHead *)value.data)->birth |= BIRTH_AFTER_MOVE;
}

void row_show(Oid table, Bytes value, ItemPointer ctid, TupleTableSlot *slot) {
    Bytes stored = row_tuple(value);
    ItemPointerData place = ctid ? *ctid : (ItemPointerData){0};
    HeapTuple tuple = MemoryContextAlloc(slot->tts_mcxt, HEAPTUPLESIZE + stored.length);
    *tuple =
        (HeapTupleData){stored.length, place, table, memcpy((char *)tuple + HEAPTUPLESIZE, stored.data, stored.length)};
    for (int i = 0; i < row_long_count(value); i++) {
        LongValue apart = row_long_value(value, i);
        set_pointer(tuple, apart, TABLE_OF_POINTERS, number_of(table, apart));
    }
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
