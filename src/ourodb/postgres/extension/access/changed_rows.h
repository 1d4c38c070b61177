/* Tells the columns of the rows that a ModifyTable node is going to write, from the rows of its input. */

#pragma once

#include "../format/rows.h"
#include "row_buffers.h"

/* A ModifyTable's own expressions have no such variables, so this marks a column of the row before its change. The
 * column's number is that in the statement's target.
 */
#define OLD_ROW_VAR INDEX_VAR

/* Rewrites an argument of one of the node's subqueries, or else a value of RETURNING. A column of the written table becomes an expression of the input
 * and of the old row, if possible. That is a guess: a trigger, a conflict or a concurrent update may give other values.
 */
Expr *changed_row_argument(ModifyTableState *node, const SubPlan *subquery, Expr *argument);

/* Returns a copy of a column of the row that a buffered result of the input names, `distance` rows after the present one.
 * If there is no such row, it is null; in an upsert it is the input's column.
 */
NullableDatum changed_row_old_value(ModifyTableState *node, TupleTableSlot *input, int distance, AttrNumber number);
