/* Describes how far a subquery's caller (callers.h) reads a LockRows node in each *run*, which is for one of its rows. */

#pragma once

#include "callers.h"

typedef struct {
    int64 rows_max;  /* A run that has got so many rows ends. */
    List *match;     /* It also ends with the first row that passes these conditions, unless they are NIL. */
    List *columns;   /* The caller's columns that they read as their inner side. Their outer side is the node's row. */
    bool keeps_rows; /* A Materialize or Memoize may answer a run without the node. */
    bool aggregates; /* So it may give more results than the node has rows. */
} LockingRun;

/* Describes a run that has begun. False: something else may end it, or keep it from starting the node. */
bool locking_run_describe(const Caller *caller, LockRowsState *node, LockingRun *run);

/* Whether the node's input can be read early, and be restarted at any point, even after an error. It then gives the
 * same rows again. `parameters` are those that change with each restart.
 */
bool locking_input_is_plain(LockRowsState *node, const Bitmapset *parameters);

/* Whether the rest of the plan can't notice that the node's rows are locked for its coming runs, and each of them gets
 * the lock that it would get in its turn.
 */
bool locking_early_is_exact(PlanState *root, const Caller *caller, LockRowsState *node, const LockingRun *run);

/* Whether the statement has yet to finish a change of rows that the node might lock. */
bool locking_meets_changes(PlanState *root, LockRowsState *node);

/* Tests rows of the node for a run's match, each with the values of one row of the caller. */
typedef struct {
    ExprState *conditions;
    ExprContext *context;
} RunMatcher;

/* It lasts as long as the current memory context. */
RunMatcher run_matcher_create(const LockingRun *run, EState *state);

/* `columns` has an array of values for each of the run's columns, and `position` chooses the caller's row. */
bool run_matcher_test(RunMatcher matcher, NullableDatum **columns, int position, TupleTableSlot *row);
