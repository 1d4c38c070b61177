/* The *caller* of a scan is the node that runs it anew for its own rows: a nested loop, or a node with a subquery. */

#pragma once

#include "../scan/cursor.h"

#include "nodes/execnodes.h"

typedef struct {
    PlanState *node;     /* NULL: the scan's keys depend on no other node's rows. */
    SubPlan *subquery;   /* NULL if the node runs the scan as its inner side. */
    PlanState *input;    /* The child whose rows give the keys their values, if a buffer could show them; or NULL. */
    List *keys;          /* The scan's keys, as expressions of the node. */
    Expr *condition;     /* True only for rows for which the node runs its subquery or inner side. NULL: unknown. */
    bool follows_filter; /* Those rows have passed the node's whole filter. */
    bool starts_scan;    /* Each such run computes the keys, and searches for them. */
} Caller;

/* Finds the nearest node that sets a parameter of a running scan's keys. Other parameters get their present values. */
Caller caller_of(PlanState *root, PlanState *scan, List *keys);

/* Describes a running scan of a table as if it called its parent: the condition is its whole filter. */
Caller caller_of_parent(PlanState *root, PlanState *scan);

/* Returns the numbers of the parameters in an expression that nodes of the plan set. */
Bitmapset *plan_parameters_in(Node *expression);

/* Whether an expression has this subquery of the plan, or a copy of it. */
bool has_subquery(Node *expression, const SubPlan *subquery);

/* Returns the cursor of a stored table's scan that has been opened. */
Cursor *cursor_of_scan(PlanState *node);

/* Returns the node that has the keys of a running scan's search, if the scan finds its rows as an index scan does; or NULL.
 * That is the scan itself, or the only child of a bitmap scan.
 */
ScanState *only_search_of(PlanState *scan);

/* Returns the child that an Append is reading, or NULL. */
PlanState *running_child(AppendState *node);
