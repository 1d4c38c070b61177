/* Gives the subqueries in the results of a Gather a node of their own. */

#pragma once

#include "postgres.h"

#include "nodes/plannodes.h"

/* Changes a finished plan so that no Gather or Gather Merge runs a subquery for each row. */
void parallel_subqueries_lift(PlannedStmt *statement);
