/* Computes what the executor will compute for the coming rows of an INSERT: their partitions, and expressions there. */

#pragma once

#include "../scan/partitions.h"

#include "nodes/execnodes.h"

/* The coming rows, of which the present one has position 0. The caller sets the first three fields. */
typedef struct {
    PlanState *root;
    ModifyTableState *node;
    int count;               /* It only ever shrinks, and then the results for the later positions are void. */
    bool is_unseen;          /* look_ahead couldn't give a column that is needed. The count is then 0. */
    Bitmapset *numbers;      /* The columns of the statement's target that have been fetched. */
    NullableDatum **columns; /* Their values, by number. */
    Size computed_bytes;
} NewRows;

static inline void new_rows_limit(NewRows *rows, int count) { rows->count = Min(rows->count, count); }

/* Returns an expression for one column of a table. */
Node *column_reference(TupleDesc columns, AttrNumber number);

/* Fetches the columns that some expressions need, and so finds out how many rows are in sight. Here and below, the
 * expressions belong to `table`, which is the statement's target or one of its partitions.
 */
void new_rows_look(NewRows *rows, Relation table, List *expressions);

/* Returns a Sought with the values of the expressions, for each row at these ascending positions that meets the
 * conditions. It leaves out a row for which one of them fails.
 */
List *new_rows_compute(NewRows *rows, Relation table, List *positions, List *conditions, List *expressions);

/* Visits each table that will get rows, with their ascending positions. The rows end before the first one that has no
 * partition, or whose partition can't be locked without a wait.
 */
typedef void (*TableVisitor)(Relation table, List *positions, void *context);
void new_rows_route(NewRows *rows, TableVisitor visit, void *context);
