/* Offers a vector index only for ORDER BY one distance with a LIMIT, and only once it is trained. Other queries scan
 * and sort, and so are exact. So is one whose filter is selective, since the index would fetch more rows than that.
 */

#include "vector_costs.h"

#include <math.h>

#include "../scan/centres.h"
#include "../scan/vector_effort.h"

#include "access/genam.h"

/* More nodes than a user's settings can disable in a rival plan. */
enum { NEVER = 1000 };

/* A fetched row and its distance cost as much as so many entries. */
enum { ENTRIES_PER_ROW = 32 };

static bool has_limit(const PlannerInfo *root) {
    return root && root->tuple_fraction > 0 && (root->parse->limitCount || has_limit(root->parent_root));
}

VectorCost vector_cost_of(PlannerInfo *root, IndexPath *path, IndexLayout *layout) {
    const Centres *centres = list_length(path->indexorderbys) == 1 && has_limit(root) ? centres_of(layout) : NULL;
    if (!centres || centres->head.count == 0) {
        path->path.disabled_nodes = NEVER;
        path->path.pathkeys = NIL;
        return (VectorCost){path->indexinfo->rel->tuples, 1};
    }
    Relation index = index_open(layout->index, NoLock);
    Effort effort = effort_of(index, centres, 1, 1);
    index_close(index, NoLock);
    double all = effort.vector_count, rows = fmin(effort.rows_min, all);
    return (VectorCost){rows + fmin(effort_entries(&effort, rows), all) / ENTRIES_PER_ROW, 2};
}
