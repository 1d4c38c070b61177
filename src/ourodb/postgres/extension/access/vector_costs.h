/* Tells the planner what a search by vector reads. */

#pragma once

#include "../format/layouts.h"

#include "nodes/pathnodes.h"

/* The rows that a search fetches before its first result, and for each further row of the table that it returns. */
typedef struct {
    double first_rows;
    double rows_per_row;
} VectorCost;

/* Estimates a path over an index with lists and so many rows, or disables it if the index can't serve the query. */
VectorCost vector_cost_of(PlannerInfo *root, IndexPath *path, IndexLayout *layout, double indexed);
