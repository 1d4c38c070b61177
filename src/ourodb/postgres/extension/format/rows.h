/* A row as the store has it. This is a stored format.
 *
 * The key is the table's space, then the primary key or a hidden key (keys.c). The value is a RowHead, then
 * PostgreSQL's heap tuple, which points to nothing outside itself and may have compressed values.
 * Both are in the byte order of the machine.
 */

#pragma once

#include "../base/bytes.h"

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

static inline Bytes relation_space(Relation relation) {
    return space_of(relation->rd_locator.dbOid, relation->rd_locator.relNumber);
}

static inline bool relation_has_new_storage(Relation relation) {
    return relation->rd_createSubid != InvalidSubTransactionId ||
           relation->rd_firstRelfilelocatorSubid != InvalidSubTransactionId;
}

RowHead row_new_head(void);

Bytes row_value(RowHead head, HeapTuple tuple, TupleDesc columns, CommandId command);

/* The same version of a row, with the same xmin, in another tuple. */
Bytes row_copy(Bytes value, HeapTuple tuple, TupleDesc columns);

/* The transaction and the command that wrote the version. */
HeapTupleFields row_fields(Bytes value);

/* Whether this transaction wrote the version. */
bool row_is_own(Bytes value);

/* Sets BIRTH_AFTER_MOVE in an aligned value. */
void row_mark_after_move(Bytes value);

/* Gives a slot a copy of the row. `ctid` may be NULL. */
void row_show(Oid table, Bytes value, ItemPointer ctid, TupleTableSlot *slot);

/* A slot with the row, which needs no release. */
TupleTableSlot *row_slot(Relation table, Bytes value);

/* Switches to a new memory context, for the work on one row or one batch. scratch_end frees it and switches back. */
void scratch_begin(void);
void scratch_end(void);
