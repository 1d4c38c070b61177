/* Says how far a plan's node may run ahead of its parent, into a row buffer, without anybody noticing. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

#define ALL_ROWS PG_INT64_MAX

/* While a node is being asked for a row: how many rows it is sure to be asked for, this one included, unless the
 * statement fails. At least 1, and perhaps ALL_ROWS. The plan's caller is going to fetch `fetched_count` more rows.
 */
int64 run_ahead_rows(PlanState *root, PlanState *node, int64 fetched_count);

/* Whether a node reads its whole input before it gives a row. */
bool reads_all_before_its_first_row(PlanState *node);

/* How many more rows the caller of a running plan is going to fetch, the present one included. */
int64 run_ahead_fetched_count(PlanState *root);

/* Whether a function makes a new UUID with each call. */
bool function_makes_uuids(Oid function);

/* Whether nobody could notice that an expression was computed one more time. The two results may still differ. */
bool expression_may_run_again(EState *state, Node *expression);

/* Whether the two results are also the same. */
bool expression_is_repeatable(EState *state, Node *expression);

/* Returns the OIDs of the tables whose rows a node locks or changes. */
List *tables_locked_by(PlanState *node);

/* Returns the plan's root, and each change in WITH, which runs at the statement's end even if nobody reads it. */
List *tops_of(PlanState *root);

/* Returns the subquery through which a node runs this plan, or NULL if the plan is its child. */
SubPlan *subquery_of(PlanState *node, PlanState *plan);

/* Adds the parameters that a node sets for each run of its child or subquery. */
Bitmapset *with_given_parameters(const Bitmapset *parameters, PlanState *node, const SubPlan *subquery);

/* Whether the rest of the plan can neither notice that the node has given its rows early, nor change these rows. */
bool run_ahead_is_harmless(PlanState *root, PlanState *node);

/* Counts the changes in WITH that have run to their ends. Each may turn that answer to true. */
int run_ahead_ended_changes(PlanState *root);

/* Whether running ahead is harmless but for a subquery that locks rows in the table which the node's parent changes.
 * Returns that query's LockRows node, or NULL. The node may then go on while each result names the row just locked.
 */
PlanState *run_ahead_follows(PlanState *root, PlanState *node);

/* Like run_ahead_is_harmless, except that the node may draw numbers from sequences. Only a statement that fails then leaves a wider gap. */
bool run_ahead_only_draws_numbers(PlanState *root, PlanState *node);
