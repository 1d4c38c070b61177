/* Recognizes the nested loop by which a queue claims its jobs: WHERE id IN (SELECT id ... LIMIT n FOR UPDATE SKIP LOCKED). */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* Whether a nested loop that gives all its rows is sure to read all rows of its inner side, and to compute them only once,
 * because it joins them by the primary key to the whole table that they come from.
 */
bool queue_join_reads_all(PlanState *join);
