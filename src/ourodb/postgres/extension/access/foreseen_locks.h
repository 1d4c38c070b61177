/* Locks the rows of subqueries in batches where no other way can foresee them, by a dry run of the plan (dry_runs.h). */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* The LockRows nodes in a change's own expressions share one, and so do all others of a plan. */
typedef struct ForeseenLocks ForeseenLocks;

/* Returns that of a node. `all` begins as NIL, and gathers those of the plan. */
ForeseenLocks *foreseen_locks_of(PlanState *root, PlanState *node, List **all);

/* Call this for each row that such a node gets. */
void foreseen_locks_count_row(ForeseenLocks *locks);

/* Call this if a node's row has taken a request for locks, or is about to. It may lock that row and later ones.
 * Returns whether further locks are foreseen.
 */
bool foreseen_locks_note_request(ForeseenLocks *locks, PlanState *node);
