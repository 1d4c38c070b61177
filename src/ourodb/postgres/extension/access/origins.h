/* Follows an expression of a plan back to the node whose rows give it its values. */

#pragma once

#include "row_buffers.h"

/* The node whose rows give some expressions their values. */
typedef struct {
    PlanState *root;
    PlanState *node; /* A scan, a hashed aggregate or a node with a row buffer; or NULL. */
    List *columns;   /* The columns of the scanned rows, of the aggregate's input, or of the buffer. */
    RowBuffer *buffer;
    NestLoopState *join; /* The nearest join that sets a parameter of the expressions, even of untraceable ones. */
    PlanState *gather;   /* The first Gather or Gather Merge that their values have passed without a buffer, or NULL. */
    bool
        has_calls; /* An expression calls a function that may run early only because the plan is sure to call it too. */
} Origin;

static inline bool is_gather(const PlanState *node) { return IsA(node, GatherState) || IsA(node, GatherMergeState); }

/* A copy of a node's expression whose only variables are parameters: positions in the origin's columns, which it
 * extends. NULL: it needs other rows too, or its work could be noticed.
 */
Expr *origin_trace(Origin *origin, PlanState *node, Expr *expression);

/* Gets the value of a constant, or of a parameter of the statement. False for any other expression. */
bool constant_value(PlanState *node, Expr *expression, NullableDatum *value);
