/* Locks the rows of a correlated or LATERAL subquery for many of its runs at once. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

typedef struct CorrelatedLocks CorrelatedLocks;

CorrelatedLocks *correlated_locks_create(PlanState *root, LockRowsState *node);

/* Call this when the node has restarted, before it reads its input. It may read the input, and restart it again. */
void correlated_locks_begin_run(CorrelatedLocks *locks);

/* Whether it is reading the input now. Nothing else may then lock or buffer these rows. The argument may be NULL. */
bool correlated_locks_are_reading(const CorrelatedLocks *locks);

/* Call this if a row of the node has taken a request for its lock, or is about to. */
void correlated_locks_note_request(CorrelatedLocks *locks);

/* Call this before the node gets a row. */
void correlated_locks_reach(CorrelatedLocks *locks, TupleTableSlot *row);
