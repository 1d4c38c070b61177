/* Guesses what a plan will search for next, from the rows that its nodes have at hand. */

#pragma once

#include "../scan/cursor.h"
#include "callers.h"

/* The values of some expressions for the coming rows of one node, from its current row on. */
typedef struct {
    ScanState *source; /* NULL for the rows of a row buffer. */
    int count;
    NullableDatum **columns;    /* For each expression; NULL if its values are unknown. */
    NestLoopState *join;        /* The join that gives the expressions their values, or NULL. */
    bool is_in_order;           /* The rows will come in this order, and not after a sort. */
    PlanState *gather;          /* The Gather through which the rows come, so that most are out of sight; or NULL. */
    bool is_of_change;          /* The rows are those that a change is going to write, unless it leaves some alone. */
    struct RowBuffer *unfilled; /* The buffer of such a change, if it would show more when filled; or NULL. */
} Coming;

static inline bool locks_or_writes(const PlannedStmt *statement) {
    return statement->commandType != CMD_SELECT || statement->hasModifyingCTE || statement->rowMarks;
}

/* Defines ourodb.lock_joined_rows. */
void look_ahead_init(void);

Coming look_ahead(PlanState *root, PlanState *node, List *expressions, int count_max);
/* Before the search of a join's inner scan or of a subquery: fetches the rows of its next searches too, if it misses.
 * A bitmap scan does so only if it has one plain search, and its statement locks or writes.
 */
void look_ahead_for_search(Cursor *cursor);
