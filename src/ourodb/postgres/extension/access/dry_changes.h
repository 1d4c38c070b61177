/* The part of a dry run (dry_runs.h) that computes a change's own expressions: the conditions and actions of MERGE and
 * ON CONFLICT, checks of views and policies, and RETURNING.
 */

#pragma once

#include "../format/rows.h"

#include "nodes/execnodes.h"

/* Whether the change is going to find its row in this version. False: it has come to that row before. If neither is sure,
 * the dry run ends. The change may have written its present row already.
 */
typedef bool (*TargetForeseer)(Row row, LockTupleMode mode, bool is_present);

/* Returns the change that runs this node only in its own expressions, or NULL. Call this before the plan starts. */
ModifyTableState *change_of_subquery(PlanState *root, PlanState *node);

/* Whether a change's own expressions may yet run this node, also by way of a WITH query. */
bool change_may_run(ModifyTableState *change, PlanState *node);

/* Asks for the change's coming rows. True: they will be there from its next row on. */
bool change_wants_rows(PlanState *root, ModifyTableState *change);

/* Returns a list of results with a null in place of each volatile one that has no subquery. */
List *without_volatile_values(List *results);

/* Whether the expressions that a dry run would compute give the same values as in the real run. */
bool dry_change_is_repeatable(ModifyTableState *change);

/* Leaves out of a plan's copy what the dry run needn't compute. */
void dry_change_prune(ModifyTable *plan);

/* Computes the twin's expressions for the real change's present row, and for those in its buffer. */
void dry_change_run(ModifyTableState *real, ModifyTableState *twin, TargetForeseer finds_target);
