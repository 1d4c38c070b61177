/* Gives the subqueries in the results of a Gather or a join a node of their own. */

#pragma once

#include "postgres.h"

#include "nodes/plannodes.h"

/* Changes a finished plan so that no Gather or Gather Merge runs a subquery for each row, and no join runs one that locks rows
 * for its results.
 */
void subqueries_lift(PlannedStmt *statement);
