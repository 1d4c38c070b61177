/* While the lock buffer of an UPDATE, a DELETE or a MERGE fills, its rows are *pending changes*: PostgreSQL would have
 * made them before it asked the input for more.
 */

#pragma once

#include "../write/lock_rounds.h"
#include "row_buffers.h"

#include "access/tableam.h"

typedef struct {
    ModifyTableState *node;
    MinimalTuple *rows; /* The node's coming input. */
    RowLock *locks;     /* One for each row. */
    int count;
    ProjectionInfo ***projections; /* As for lock_modes_predict. */
} PendingChanges;

/* Answers a request to lock a version of a row as a heap would after the changes. TM_Ok: they aren't in its way. It may
 * wait for the row, as its change would.
 */
TM_Result pending_changes_meet(PendingChanges *changes, Relation table, Row row, LockTupleMode mode);
