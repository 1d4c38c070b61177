/* Offers a vector index only for ORDER BY one distance with a LIMIT. Other queries scan and sort, and so are exact. So
 * is one whose filter is selective, since the index would fetch more rows than that.
 */

#include "vector_costs.h"

#include <math.h>

#include "../scan/centres.h"
#include "../scan/vector_effort.h"

#include "access/genam.h"
#include "optimizer/optimizer.h"
#include "utils/selfuncs.h"

/* More nodes than a user's settings can disable in a rival plan. */
enum { NEVER = 1000 };

/* A fetched row and its distance cost as much as so many entries. */
enum { ENTRIES_PER_ROW = 32 };

static bool has_limit(const PlannerInfo *root) {
    return root && root->tuple_fraction > 0 && (root->parse->limitCount || has_limit(root->parent_root));
}

/* A search fetches about so many rows for each that it returns. */
enum { FETCHED_PER_RETURNED = 2 };

/* PostgreSQL assumes that the rows which pass a filter are spread evenly along the search. But a tenant's texts have
 * their own subjects, so all rejected rows may come first. How many rows a join rejects isn't known yet.
 */
static double rows_at_worst(const PlannerInfo *root, const Effort *effort, double rejected) {
    if (bms_membership(root->all_baserels) == BMS_MULTIPLE) return effort->rows_filtered;
    return fmin(effort->rows_min + FETCHED_PER_RETURNED * rejected, effort->rows_filtered);
}

static VectorCost disable(IndexPath *path) {
    path->path.disabled_nodes = NEVER;
    path->path.pathkeys = NIL;
    return (VectorCost){path->indexinfo->rel->tuples, 1};
}

/* A search of an untrained index fetches the rows of all its entries. That pays only if these are a small part of a large
 * table: the index is partial, or most vectors are null. Other tables are scanned, which also gives their nulls.
 */
static VectorCost cost_of_untrained(PlannerInfo *root, IndexPath *path, double indexed) {
    RelOptInfo *table = path->indexinfo->rel;
    Node *column = (Node *)linitial_node(TargetEntry, path->indexinfo->indextlist)->expr;
    double vectors =
        fmin(indexed, table->tuples * nulltestsel(root, IS_NOT_NULL, column, table->relid, JOIN_INNER, NULL));
    if (table->tuples <= fmax(2 * vectors, TRAINED_VECTORS_MIN)) return disable(path);
    return (VectorCost){vectors, 1};
}

VectorCost vector_cost_of(PlannerInfo *root, IndexPath *path, IndexLayout *layout, double indexed) {
    if (list_length(path->indexorderbys) != 1 || !has_limit(root)) return disable(path);
    const Centres *centres = centres_of(layout);
    if (centres->head.count == 0) return cost_of_untrained(root, path, indexed);
    double passing = clamp_row_est(fmin(path->indexinfo->rel->rows, indexed));
    double limit = fmax(root->limit_tuples, 1), share = passing / fmax(indexed, passing);
    Relation index = index_open(layout->index, NoLock);
    Effort least = effort_of(index, centres, 1, 1), effort = effort_of(index, centres, limit, share);
    index_close(index, NoLock);
    double all = effort.vector_count, rows = fmin(rows_at_worst(root, &effort, fmax(indexed - passing, 0)), all);
    /* For the LIMIT, PostgreSQL itself adds the rows of an even spread. */
    double first_rows = fmax(rows - FETCHED_PER_RETURNED * limit / share, fmin(least.rows_min, all));
    return (VectorCost){first_rows + fmin(effort_entries(&effort, rows), all) / ENTRIES_PER_ROW, FETCHED_PER_RETURNED};
}
