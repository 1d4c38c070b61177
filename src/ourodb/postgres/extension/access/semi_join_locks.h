/* Tells the lock buffer of a subquery on the inner side of a semi-join how many rows the join is sure to ask for. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

typedef struct SemiJoinLocks SemiJoinLocks;

/* Returns NULL unless a nested loop reads the same rows of this node for each outer row, up to the first match. */
SemiJoinLocks *semi_join_locks_create(PlanState *root, LockRowsState *node);

/* Call these when the node has returned a row, and when it has restarted. */
void semi_join_locks_note_result(SemiJoinLocks *locks, TupleTableSlot *row);
void semi_join_locks_restart(SemiJoinLocks *locks);

/* While the node is asked for a row: how many rows its buffer may read at most, this one included. */
int semi_join_locks_begin_batch(SemiJoinLocks *locks);

/* Takes the batch's next row, and returns whether the join wants another, provided that no row turns out changed. */
bool semi_join_locks_want_more(SemiJoinLocks *locks, TupleTableSlot *row);

/* After a row has turned out changed: how many of these next rows of the batch the join still wants, at least 1. */
int semi_join_locks_count_wanted(SemiJoinLocks *locks, MinimalTuple *rows, int count);
