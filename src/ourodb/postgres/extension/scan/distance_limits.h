/* Finds the distance beyond which the conditions of an index scan reject every row. */

#pragma once

#include "postgres.h"

#include "access/skey.h"
#include "nodes/execnodes.h"

/* Takes a scan that is ordered by one distance, or NULL. Returns infinity if no condition limits that distance. */
double distance_limit_of(ScanState *node, ScanKey order);
