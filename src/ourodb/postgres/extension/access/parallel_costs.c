/* Counts the requests that a plan needs only if it has workers.
 *
 * A process reads in batches where it can foresee its coming searches. Workers spoil that in two places:
 *
 *   a Gather that may have no buffer    a subquery or a nested loop above it can't peek at the rows in the workers
 *   a Parallel Append                   appends.c can't know which of the coming children its process gets
 *
 * Each such row or child then takes a request of its own. The planner has no hook for the price of these nodes, so the
 * finished plan is judged here.
 */

#include "parallel_costs.h"

#include "../base/relations.h"
#include "join_buffers.h"
#include "methods.h"
#include "origins.h"

#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"

/* In the unit of seq_page_cost: as much as 200 scanned rows, like the seek of a skip scan (planner.c). */
static const double SINGLE_REQUEST_COST = 20;

/* Fewer requests take about as long as the start of the workers, for which parallel_setup_cost stands. */
enum { NOTICED_REQUESTS_MIN = 100 };

typedef struct {
    PlanState *root;
    bool searches_for_rows; /* A node further up searches an index for each row of this one. */
} Reader;

static bool searches_stored_index(PlanState *node, void *context) {
    if (is_index_node(node)) return table_is_stored(((ScanState *)node)->ss_currentRelation);
    return planstate_tree_walker(node, searches_stored_index, context);
}

static bool has_searching_subquery(PlanState *node) {
    foreach_node(SubPlanState, subquery, node->subPlan) {
        if (subquery->subplan->parParam && searches_stored_index(subquery->planstate, NULL)) return true;
    }
    return false;
}

static bool is_searching_join(PlanState *node) {
    return IsA(node, NestLoopState) && ((NestLoop *)node->plan)->nestParams &&
           searches_stored_index(innerPlanState(node), NULL);
}

/* The leader alone could not peek through such a node either. */
static bool stores_rows(const PlanState *node) {
    return IsA(node, SortState) || IsA(node, HashState) || IsA(node, AggState);
}

static bool count_appended(PlanState *node, double *count) {
    if (IsA(node, AppendState) && node->plan->parallel_aware)
        *count += list_length(((Append *)node->plan)->appendplans);
    return planstate_tree_walker(node, count_appended, count);
}

/* Workers save about as much as is left for each process to do. */
static bool loses_more_than_it_saves(PlanState *gather, bool searches_for_rows) {
    PlanState *part = outerPlanState(gather);
    double requests = searches_for_rows && !stores_rows(part) ? gather->plan->plan_rows : 0;
    count_appended(part, &requests);
    return requests >= NOTICED_REQUESTS_MIN && requests * SINGLE_REQUEST_COST * seq_page_cost > part->plan->total_cost;
}

static bool has_losing_gather(PlanState *node, const Reader *above) {
    Reader reader = {above->root, above->searches_for_rows && !stores_rows(node)};
    reader.searches_for_rows |= has_searching_subquery(node) || is_searching_join(node);
    if (is_gather(node))
        return loses_more_than_it_saves(node, reader.searches_for_rows && !gather_may_buffer(reader.root, node));
    return planstate_tree_walker(node, has_losing_gather, &reader);
}

bool parallel_costs_favour_leader(PlanState *root) { return has_losing_gather(root, &(Reader){.root = root}); }
