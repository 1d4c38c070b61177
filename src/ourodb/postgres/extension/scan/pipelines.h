/* A *pipeline* is the nodes through which a scan's row flows without being stored: filters, and the joins that it
 * probes. If the scan is asked for its next row before the pipeline has given a result, the plan has rejected the last.
 */

#pragma once

#include "../transaction/ctids.h"

#include "nodes/execnodes.h"

typedef struct {
    PlanState *top;    /* The node that gives its results. NULL: the scan keeps all its rows. */
    PlanState *branch; /* The node under which scans advance as nested loops do. */
    List *hash_joins;
} Pipeline;

/* Returns the pipeline of a node, from that of its parent, which may be NULL. `names_ctid`: the statement does. */
Pipeline pipeline_of_child(Pipeline pipeline, PlanState *parent, PlanState *node, bool names_ctid);

/* Has the executor count a pipeline's results. Call it before the plan runs. */
void pipeline_count_results(const Pipeline *pipeline);

/* Returns the present turn, which ends with the pipeline's next result. */
PipelineTurn pipeline_turn(const Pipeline *pipeline);

/* Whether a hash join has outgrown its memory, and so may have put a row off for a later batch. */
bool pipeline_defers_rows(const Pipeline *pipeline);
