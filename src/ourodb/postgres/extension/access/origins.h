/* Follows an expression of a plan back to the node whose rows give it its values. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

typedef struct {
    ScanState *node;   /* A scan or a hashed aggregate; NULL if the value is computed. */
    AttrNumber column; /* Of the scanned rows, or of the aggregate's input. */
} Origin;

Origin origin_of(PlanState *root, PlanState *node, Expr *expression);
/* False: it is neither a constant nor a parameter of the statement. */
bool constant_value(PlanState *node, Expr *expression, NullableDatum *value);
