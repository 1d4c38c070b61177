/* Finds the parallel plans that workers would slow down, by costs that PostgreSQL's planner can't be told. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* Whether a started plan is likely to end sooner in its leader alone, which can then read in batches. */
bool parallel_costs_favour_leader(PlanState *root);
