/* A *join buffer* holds the coming outer rows of a nested loop, so that its inner scan can fetch exactly their keys. */

#pragma once

#include "row_buffers.h"

/* Has a running join buffer its outer rows from the next on. False: it does so already, or that could be noticed.
 *
 * The plan must be going to read all rows of the join. `fetched_count` is as for run_ahead_rows.
 */
bool join_buffer_start(PlanState *root, NestLoopState *join, int64 fetched_count);

/* Whether a buffer of a node's input would have to keep rows for their ctids, although the node may reject them. */
bool buffer_would_keep_rejected(PlanState *node, PlanState *input);

/* Has a running node with a subquery buffer the rows of its input. False: it does so already, or may not. */
bool subquery_buffer_start(PlanState *root, PlanState *node, PlanState *input);

/* Whether the rows of a Gather or a Gather Merge may have such a buffer, for the joins and subqueries above it.
 * False below a LIMIT that hasn't been computed yet.
 */
bool gather_may_buffer(PlanState *root, PlanState *gather);

/* Has a running Gather buffer its rows from the next on. False: it does so already, or may not. */
bool gather_buffer_start(PlanState *root, PlanState *gather);
