/* Works out which rows a ModifyTable or a LockRows node will lock for one row of its input, and in which modes. */

#pragma once

#include "../write/lock_rounds.h"

#include "nodes/execnodes.h"

/* How many rows the node can lock for each row of its input: one for each table in FOR UPDATE OF, or else 1. */
int lock_modes_width(PlanState *locker);

/* Whether the node skips the rows that others hold, in each of its tables. */
bool lock_modes_skips_held(PlanState *locker);

/* Whether it does so in any of them. */
bool lock_modes_may_skip(LockRowsState *node);

/* Returns the table or partition whose row the input names. NULL: a MERGE has found no row for its source. */
ResultRelInfo *lock_modes_target(ModifyTableState *node, TupleTableSlot *input);

/* Whether the transaction may lack a lock that the node needs for this input. It evaluates no expression. */
bool lock_modes_may_need_lock(PlanState *locker, TupleTableSlot *input);

/* Whether it lacks such a lock, or still did when transaction_lock_calls gave this number. */
bool lock_modes_lacked_lock(LockRowsState *node, TupleTableSlot *input, uint32 lock_calls);

/* Fills in as many zeroed locks as the width says, in the node's order. Their rows go to the current memory context.
 *
 * This evaluates the conditions of a MERGE, and perhaps an update's new values, before the executor does so again. What
 * it compiles for that goes into `projections`, which begins as NULL.
 */
void lock_modes_predict(PlanState *locker, TupleTableSlot *input, ProjectionInfo ***projections, RowLock *locks);

/* Computes an UPDATE's new row. */
TupleTableSlot *lock_modes_updated_row(ModifyTableState *node, ResultRelInfo *target, TupleTableSlot *input,
                                       TupleTableSlot *old, ProjectionInfo ***projections);

/* Whether the node is sure to try to change the input's row. A MERGE may have no action for it. */
bool lock_modes_has_action(ModifyTableState *node, TupleTableSlot *input);

/* With EFFECT_UNMATCHES, a MERGE leaves the row alone, and goes on with its source as NOT MATCHED. */
typedef enum { EFFECT_UNKNOWN, EFFECT_NONE, EFFECT_UNMATCHES, EFFECT_CHANGES, EFFECT_DELETES, EFFECT_MOVES } RowEffect;

/* What the node then does with a newer version of that row, for which its plan has given `result`, or no row. */
RowEffect lock_modes_effect_on_newer(ModifyTableState *node, TupleTableSlot *input, Row newer, TupleTableSlot *result,
                                     ProjectionInfo ***projections);
