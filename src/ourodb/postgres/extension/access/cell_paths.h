/* What the planner may expect of a GiST index of cells. */

#pragma once

#include "../format/layouts.h"

#include "nodes/pathnodes.h"

/* Returns the conditions of a new path that spare rows, and estimates the spans that its search reads. It also takes
 * from the path those orders by distance that the search can't give.
 */
List *cell_path_prepare(PlannerInfo *root, IndexPath *path, const IndexLayout *layout, double *spans);
