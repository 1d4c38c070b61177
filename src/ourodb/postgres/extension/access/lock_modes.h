/* Works out which rows a ModifyTable or a LockRows node will lock for one row of its input, and in which modes. */

#pragma once

#include "../write/lock_rounds.h"

#include "nodes/execnodes.h"

/* How many rows the node can lock for each row of its input: one for each table in FOR UPDATE OF, or else 1. */
int lock_modes_width(PlanState *locker);

/* Whether the node skips the rows that others hold, in each of its tables. */
bool lock_modes_skips_held(PlanState *locker);

/* Whether the transaction may lack a lock that the node needs for this input. It evaluates no expression. */
bool lock_modes_may_need_lock(PlanState *locker, TupleTableSlot *input);

/* Fills in as many zeroed locks as the width says, in the node's order. Their rows go to the current memory context.
 *
 * This evaluates the conditions of a MERGE, and perhaps an update's new values, before the executor does so again. What
 * it compiles for that goes into `projections`, which begins as NULL.
 */
void lock_modes_predict(PlanState *locker, TupleTableSlot *input, ProjectionInfo ***projections, RowLock *locks);
