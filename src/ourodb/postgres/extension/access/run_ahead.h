/* Says how far a plan's node may run ahead of its parent, into a row buffer, without anybody noticing. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

#define ALL_ROWS PG_INT64_MAX

/* While a node is being asked for a row: how many rows it is sure to be asked for, this one included, unless the
 * statement fails. At least 1, and perhaps ALL_ROWS. The plan's caller is going to fetch `fetched_count` more rows.
 */
int64 run_ahead_rows(PlanState *root, PlanState *node, int64 fetched_count);

/* The most results that a nested loop gives for one outer row: at least 1, and ALL_ROWS if that is unknown. */
int64 results_of_outer_row_max(NestLoopState *join);

/* Whether a node reads its whole input before it gives a row. */
bool reads_all_before_its_first_row(PlanState *node);

/* How many more rows the caller of a running plan is going to fetch, the present one included. */
int64 run_ahead_fetched_count(PlanState *root);

/* Whether a function makes a new UUID with each call. */
bool function_makes_uuids(Oid function);

/* Returns a node's expressions, but for the keys of indexes, hashes and merges, which are never volatile. */
List *expressions_of(Plan *plan);

/* Whether nobody could notice that an expression was computed one more time. The two results may still differ. */
bool expression_may_run_again(EState *state, Node *expression);

/* Whether the two results are also the same. */
bool expression_is_repeatable(EState *state, Node *expression);

/* The same for a part of a plan. */
bool plan_is_repeatable(PlanState *node);

/* Whether an expression may yet run a subquery that locks rows. */
bool expression_may_lock(EState *state, Node *expression);

/* Whether a table has triggers that fire before or instead of a row's change, or is foreign. `events` are TRIGGER_TYPEs. */
bool runs_users_code_for_rows(const ResultRelInfo *target, int events);

/* Returns the OIDs of the tables whose rows a node locks or changes. */
List *tables_locked_by(PlanState *node);

/* Whether `sought` is this node, or one that it runs: below it, in a subquery, or in a WITH query that it scans. */
bool plan_runs_node(PlanState *node, PlanState *sought);

/* Whether the plan may run `other` between two rows of `node`, apart from the ways that lead through `avoided`. */
bool plan_may_take_turns(PlanState *root, PlanState *node, PlanState *other, PlanState *avoided);

/* Whether the rest of the plan can neither notice that the node has given its rows early, nor change these rows. */
bool run_ahead_is_harmless(PlanState *root, PlanState *node);

/* The same for the input of a node with a lock buffer, whose pending changes the rest of the plan sees (pending_changes.h). */
bool run_ahead_may_put_off_changes(PlanState *root, PlanState *node);

/* Whether no trigger or function of the plan may change what a later expression reads. */
bool plan_is_without_effects(PlanState *root);

/* Counts the changes in WITH that have run to their ends. Each may turn that answer to true. */
int run_ahead_ended_changes(PlanState *root);

/* Whether running ahead is harmless but for a subquery that locks rows in the table which the node's parent changes.
 * Returns that query's LockRows node, or NULL. The node may then go on while each result names the row just locked.
 */
PlanState *run_ahead_follows(PlanState *root, PlanState *node);

/* Like run_ahead_is_harmless, except that the node may draw numbers from sequences. Only a statement that fails then leaves a wider gap. */
bool run_ahead_only_draws_numbers(PlanState *root, PlanState *node);
