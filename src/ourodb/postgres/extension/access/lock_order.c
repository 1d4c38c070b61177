/* A batch holds a node's later rows while the rest of the plan is still at its first.
 *
 * Nobody knows which rows the coming runs of a locking subquery will ask for. If one of them has to wait, the batch's
 * rows could close a deadlock that PostgreSQL doesn't have. And of two changes of one table, each skips the rows that the
 * other has changed, so a batch could hold a row in a mode that PostgreSQL never takes. So these statements get no batches.
 */

#include "lock_order.h"

#include "../format/rows.h"
#include "run_ahead.h"

#include "miscadmin.h"
#include "nodes/nodeFuncs.h"

/* A walk down a plan, in search of a LockRows node that restarts. */
typedef struct {
    PlanState *spared; /* Its own batches end with its run, and so keep the order. */
    PlanState *parent;
    bool is_reread;     /* The plan reads the parent again from its start. */
    Bitmapset *varying; /* The parameters that get new values while the plan runs. */
} Restarts;

/* Whether a node reads a child again, even if no parameter has changed. */
static bool rereads(const Restarts *above, PlanState *child, const SubPlan *subquery) {
    PlanState *node = above->parent;
    if (subquery) return !subquery->setParam && !subquery->useHashTable;
    if (IsA(node, HashState) || IsA(node, MaterialState) || IsA(node, SortState)) return false;
    bool has_loop = IsA(node, NestLoopState) || IsA(node, RecursiveUnionState);
    return above->is_reread || (has_loop && child == innerPlanState(node));
}

static bool has_restarting_locks(PlanState *node, Restarts *above) {
    check_stack_depth();
    Restarts restarts = {.spared = above->spared, .parent = node};
    if (above->parent) {
        SubPlan *subquery = subquery_of(above->parent, node);
        restarts.varying = with_given_parameters(above->varying, above->parent, subquery);
        restarts.is_reread = rereads(above, node, subquery) || bms_overlap(node->plan->extParam, restarts.varying);
    }
    if (IsA(node, LockRowsState) && node != restarts.spared && restarts.is_reread) return true;
    return planstate_tree_walker(node, has_restarting_locks, &restarts);
}

/* A walk down a plan, in search of a change that gives its rows one by one, between the work of the nodes above. */
typedef struct {
    PlanState *change;
    PlanState *parent;
} Stream;

static bool streams(PlanState *node, Stream *above) {
    check_stack_depth();
    SubPlan *subquery = above->parent ? subquery_of(above->parent, node) : NULL;
    if (subquery && (subquery->subLinkType == CTE_SUBLINK || subquery->useHashTable)) return false;
    if (node == above->change) return true;
    if (reads_all_before_its_first_row(node)) return false;
    if (IsA(node, CteScanState) && streams(((CteScanState *)node)->cteplanstate, &(Stream){.change = above->change}))
        return true;
    Stream stream = {above->change, node};
    return planstate_tree_walker(node, streams, &stream);
}

static bool take_turns(PlanState *root, PlanState *first, PlanState *second) {
    foreach_ptr(PlanState, top, tops_of(root)) {
        if (streams(top, &(Stream){.change = first}) && streams(top, &(Stream){.change = second})) return true;
    }
    return false;
}

/* A plain INSERT comes to no stored row. */
static bool may_yet_change_rows(PlanState *node) {
    if (!IsA(node, ModifyTableState) || ((ModifyTableState *)node)->mt_done) return false;
    const ModifyTable *change = (ModifyTable *)node->plan;
    return change->operation != CMD_INSERT || change->onConflictAction != ONCONFLICT_NONE;
}

static bool share_a_table(PlanState *first, PlanState *second) {
    List *tables = tables_locked_by(first);
    foreach_oid(table, tables_locked_by(second)) {
        if (list_member_oid(tables, table)) return true;
    }
    return false;
}

static bool changes_table_twice(PlanState *root, PlanState *change) {
    if (!root->state->es_auxmodifytables || !may_yet_change_rows(change)) return false;
    foreach_ptr(PlanState, other, tops_of(root)) {
        if (other == change || !may_yet_change_rows(other)) continue;
        if (share_a_table(change, other) && take_turns(root, change, other)) return true;
    }
    return false;
}

bool lock_order_is_strict(PlanState *root, PlanState *locker) {
    scratch_begin();
    bool is_strict = changes_table_twice(root, locker) || (root->state->es_plannedstmt->rowMarks &&
                                                           has_restarting_locks(root, &(Restarts){.spared = locker}));
    scratch_end();
    return is_strict;
}
