/* Locks the rows of subqueries in batches where no other way can foresee them, by a dry run of the plan (dry_runs.h). */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* All LockRows nodes of a plan share one. */
typedef struct ForeseenLocks ForeseenLocks;

ForeseenLocks *foreseen_locks_create(PlanState *root);

/* Call this for each row that such a node gets. */
void foreseen_locks_count_row(ForeseenLocks *locks);

/* Call this if a node's row has taken a request for locks, or is about to. It may lock that row and later ones.
 * Returns whether further locks are foreseen.
 */
bool foreseen_locks_note_request(ForeseenLocks *locks, PlanState *node);
