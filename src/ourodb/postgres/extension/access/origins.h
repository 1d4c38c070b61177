/* Follows an expression of a plan back to the node whose rows give it its values. */

#pragma once

#include "callers.h"
#include "row_buffers.h"

/* The node whose rows give some expressions their values. */
typedef struct {
    PlanState *root;
    PlanState *node; /* A scan, a sort, a hashed aggregate or a node with a row buffer; or NULL. */
    List *columns;   /* The columns of the scanned rows, of the aggregate's input, or of the buffer. */
    RowBuffer *buffer;
    ModifyTableState *change; /* The node whose input they have passed, or NULL. A negative column is its old row's. */
    RowBuffer *unfilled;      /* The empty buffer that would have had an old row's ctid, or NULL. */
    NestLoopState *join;      /* The nearest join that sets a parameter of the expressions, even of untraceable ones. */
    PlanState *gather; /* The first Gather or Gather Merge that their values have passed without a buffer, or NULL. */
    bool
        has_calls; /* An expression calls a function that may run early only because the plan is sure to call it too. */
} Origin;

static inline bool is_gather(const PlanState *node) { return IsA(node, GatherState) || IsA(node, GatherMergeState); }

/* A copy of a node's expression whose only variables are parameters: positions in the origin's columns, which it
 * extends. NULL: it needs other rows too, or its work could be noticed.
 */
Expr *origin_trace(Origin *origin, PlanState *node, Expr *expression);

/* Like origin_trace, for an expression of a scan's caller. `is_sure`: the plan is going to compute it for the same rows. */
Expr *origin_trace_in_caller(Origin *origin, const Caller *caller, Expr *expression, bool is_sure);

/* Gets the value of a constant, or of a parameter of the statement. False for any other expression. */
bool constant_value(PlanState *node, Expr *expression, NullableDatum *value);
