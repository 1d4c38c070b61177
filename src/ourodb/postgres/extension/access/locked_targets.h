/* Recognizes the claim of a job queue: UPDATE jobs ... FROM (SELECT id FROM jobs ... FOR UPDATE) next WHERE jobs.id = next.id. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* Whether each row of a change is one that a node has locked and returned before. False may also mean "unknown". */
bool changes_only_locked_rows(ModifyTableState *change, LockRowsState *node);
