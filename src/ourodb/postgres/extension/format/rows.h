/* A row as the store has it. This is a stored format.
 *
 * The key is the table's space, then the primary key or a hidden key (keys.c). The value is a RowHead, then
 * PostgreSQL's heap tuple, which may have compressed values. All is in the byte order of the machine.
 * A local id in xmin has its epoch in the block number of t_ctid. That tells the servers apart.
 * In place of xmax is the *global writer*: the last 32 bits of its transaction's global id, or of that transaction's
 * bound (transaction/writers.c). It is 0 in rows from before the cluster's first global id, or before 0.7.0.
 *
 * A *long value* lies under keys of its own (chunks.h), without its header. The tuple then has HEAP_HASEXTERNAL, and a
 * TOAST pointer with only the sizes. After the tuple come a LongValue for each pointer, and their count as a u16.
 * Before format 4 of the data, only tables in FORMAT_APART have long values.
 */

#pragma once

#include "../base/bytes.h"

#include "access/htup_details.h"
#include "catalog/pg_class.h"
#include "executor/tuptable.h"
#include "utils/rel.h"

typedef Pair Row;

/* Readers only compare these numbers, which each backend counts up from a random start. */
typedef struct {
    uint64 version;
    uint32 birth; /* Lasts through all updates. Its lowest bit is BIRTH_AFTER_MOVE. */
    uint32 keyed; /* Lasts through the updates that KEY SHARE allows. */
} RowHead;
StaticAssertDecl(sizeof(RowHead) == 16, "this is a stored format");

typedef struct {
    char bytes[14];
} LongId;

static inline bool is_same_id(LongId left, LongId right) { return memcmp(&left, &right, sizeof left) == 0; }

enum { CHUNK_UNIT_BYTES = 64 };

typedef struct {
    LongId id;
    uint16 column;          /* Counted from 0. */
    uint32 offset : 24;     /* The offset of its pointer in the tuple. */
    uint32 chunk_units : 8; /* The size of its chunks, or 0 if it lies under one key. */
    uint32 bytes;
} LongValue;
StaticAssertDecl(sizeof(LongValue) == 24, "this is a stored format");
StaticAssertDecl(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "chunk_units is the highest byte of what was an offset");

/* PostgreSQL opens the table that a pointer names. A cursor's argument can outlast the value's own table, but not this
 * one.
 */
enum { TABLE_OF_POINTERS = RelationRelationId };

/* The row replaced VALUE_MOVED, and tells the same to those who lock the row that was there before. */
enum { BIRTH_AFTER_MOVE = 1 };

static inline RowHead row_head(Bytes value) {
    Assert(value.length >= (int)sizeof(RowHead));
    RowHead head;
    memcpy(&head, value.data, sizeof head);
    return head;
}

static inline bool row_is_version(Row row, Bytes value) {
    return value.length > 0 && row_head(value).version == row_head(row.value).version;
}

/* Whether an insert wrote the version. */
static inline bool row_is_first(Bytes value) {
    return (row_head(value).birth ^ (uint32)row_head(value).version << 1) <= BIRTH_AFTER_MOVE;
}

/* Whether a value is some version of the row. */
static inline bool row_lives_in(Row row, Bytes value) {
    return value.length > 0 && (row_head(value).birth ^ row_head(row.value).birth) <= BIRTH_AFTER_MOVE;
}

/* Counts a row's long values. The value may be absent. */
static inline int row_long_count(Bytes value) {
    if (value.length < (int)(sizeof(RowHead) + SizeofHeapTupleHeader)) return 0;
    uint16 word;
    memcpy(&word, value.data + sizeof(RowHead) + offsetof(HeapTupleHeaderData, t_infomask), sizeof word);
    if (!(word & HEAP_HASEXTERNAL)) return 0;
    memcpy(&word, value.data + value.length - sizeof word, sizeof word);
    return word;
}

LongValue row_long_value(Bytes value, int position);

/* Whether a row has a long value in none but these columns, with a bit for each of the first 64. */
bool row_has_long_values_only_in(Bytes value, uint64 columns);

/* Gets the number in a pointer to a long value. False for any other value. */
bool row_pointer_number(const struct varlena *value, uint32 *number);

/* Returns a row's tuple as it is stored: only row_show completes its pointers. */
Bytes row_tuple(Bytes value);

static inline Bytes relation_space(Relation relation) {
    return space_of(relation->rd_locator.dbOid, relation->rd_locator.relNumber);
}

/* Whether a key of the relation's database lies in the relation's space. */
static inline bool relation_has_key(Relation relation, Bytes key) {
    return memcmp(key.data + sizeof(Oid), &(Oid){pg_hton32(relation->rd_locator.relNumber)}, sizeof(Oid)) == 0;
}

static inline bool relation_has_new_storage(Relation relation) {
    return relation->rd_createSubid != InvalidSubTransactionId ||
           relation->rd_firstRelfilelocatorSubid != InvalidSubTransactionId;
}

/* Takes the function that gives a long value its number for PostgreSQL (long_handles.h). */
void rows_init(uint32 (*number)(Oid table, LongValue));

RowHead row_new_head(void);

/* Encodes a row. `apart` has an element for each of the tuple's pointers, and gets their offsets. */
Bytes row_value(RowHead head, HeapTuple tuple, TupleDesc columns, CommandId command, LongValue *apart, int count);

/* Gives an aligned copy of a row the xmin of the original. */
void row_finish_copy(Bytes copy, Bytes original, bool is_new_version);

/* The transaction and the command that wrote the version. */
HeapTupleFields row_fields(Bytes value);

/* Whether this transaction wrote the version. */
bool row_is_own(Bytes value);
bool row_header_is_own(const HeapTupleHeaderData *header);

/* Marks a version as written by the current subtransaction. */
void row_header_set_writer(HeapTupleHeader header, CommandId command);

static inline TransactionId row_header_global_writer(const HeapTupleHeaderData *header) {
    return HeapTupleHeaderGetRawXmax(header);
}

static inline TransactionId row_global_writer(Bytes value) { return row_fields(value).t_xmax; }

/* The value must be aligned. */
void row_set_global_writer(Bytes value, TransactionId writer);

/* Sets BIRTH_AFTER_MOVE in an aligned value. */
void row_mark_after_move(Bytes value);

/* Gives a slot a copy of the row. `ctid` may be NULL. */
void row_show(Oid table, Bytes value, ItemPointer ctid, TupleTableSlot *slot);

/* A slot with the row, which needs no release. */
TupleTableSlot *row_slot(Relation table, Bytes value);

/* Switches to a new memory context, for the work on one row or one batch. scratch_end frees it and switches back. */
void scratch_begin(void);
void scratch_end(void);

/* Returns the tuple in place, or NULL if it has to be copied before PostgreSQL can read it, or if there is none. */
static inline HeapTupleHeader row_header_in_place(Bytes value) {
    bool is_tuple =
        PointerIsAligned(value.data, uint64) && value.length >= (int)(sizeof(RowHead) + SizeofHeapTupleHeader);
    return is_tuple ? (HeapTupleHeader)(value.data + sizeof(RowHead)) : NULL;
}
