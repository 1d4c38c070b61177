/* Says which statements lock in PostgreSQL's order, row by row. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* Whether a ModifyTable or a LockRows node must take each lock in its turn: another node is a locking subquery that
 * restarts, or this one takes turns with a second change of its table.
 */
bool lock_order_is_strict(PlanState *root, PlanState *locker);
