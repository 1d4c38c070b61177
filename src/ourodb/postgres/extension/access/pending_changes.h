/* While the lock buffer of an UPDATE or a DELETE fills, its rows are *pending changes*: PostgreSQL would have made them
 * before it asked the input for more.
 */

#pragma once

#include "../write/lock_rounds.h"
#include "row_buffers.h"

typedef struct {
    ModifyTableState *node;
    MinimalTuple *rows; /* The node's coming input. */
    RowLock *locks;     /* One for each row. */
    int count;
} PendingChanges;

/* Whether one of the changes is going to end this version of a row. It may wait for the row, as that change would. */
bool pending_changes_end(PendingChanges *changes, Relation table, Row row);
