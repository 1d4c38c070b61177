/* Inserts, updates, deletes and locks rows. These are callbacks of the table access method (access/tableam.h). */

#pragma once

#include "../format/rows.h"

#include "access/tableam.h"

void modify_insert(Relation table, TupleTableSlot *slot, CommandId command, int options,
                   struct BulkInsertStateData *bulk);

void modify_insert_many(Relation table, TupleTableSlot **slots, int count, CommandId command, int options,
                        struct BulkInsertStateData *bulk);

void modify_insert_speculative(Relation table, TupleTableSlot *slot, CommandId command, int options,
                               struct BulkInsertStateData *bulk, uint32 token);

void modify_complete_speculative(Relation table, TupleTableSlot *slot, uint32 token, bool has_succeeded);

TM_Result modify_delete(Relation table, ItemPointer ctid, CommandId command, Snapshot snapshot, Snapshot crosscheck,
                        bool waits, TM_FailureData *failure, bool changes_partition);

TM_Result modify_update(Relation table, ItemPointer ctid, TupleTableSlot *slot, CommandId command, Snapshot snapshot,
                        Snapshot crosscheck, bool waits, TM_FailureData *failure, LockTupleMode *mode,
                        TU_UpdateIndexes *indexes);

TM_Result modify_lock(Relation table, ItemPointer ctid, Snapshot snapshot, TupleTableSlot *slot, CommandId command,
                      LockTupleMode mode, LockWaitPolicy policy, uint8 flags, TM_FailureData *failure);

/* Raises an error if another transaction has given the row another key. */
void modify_refuse_if_moved(Relation table, Row row);

/* Whether a snapshot sees a version that the transaction has read or written. */
bool row_is_visible(Row row, Snapshot snapshot);
