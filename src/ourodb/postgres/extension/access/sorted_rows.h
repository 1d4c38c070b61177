/* Shows the rows that a finished Sort is going to give, without advancing it. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* Whether a node is a Sort that has given a row, and whose further rows can be shown. */
bool sort_can_show_rows(PlanState *node);

/* Passes the sort's present row and its next ones to `take`, until that returns false. */
void sort_show_rows(SortState *node, bool (*take)(TupleTableSlot *row, void *context), void *context);
