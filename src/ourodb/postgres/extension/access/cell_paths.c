/* Judges the conditions and the order of a path as cell_query.c will. */

#include "cell_paths.h"

#include "../scan/cell_query.h"

#include "utils/lsyscache.h"
#include "utils/selfuncs.h"
#include "utils/syscache.h"

/* A covering's spans share a request, so a search costs little more than one by a btree. A skip scan reads the small groups,
 * and a page and a covering of each large one. Its spans share requests too.
 */
static const double SPANS_OF_SEARCH = 1.5;
static const double SPANS_OF_GROUP = 16;
static const double ENTRIES_IN_SPAN = 12;

static bool narrows(const IndexPath *path, const IndexLayout *layout, int position, Expr *condition) {
    const BoxColumn *boxes = layout->boxes;
    if (position == boxes->position) return box_column_narrows(boxes);
    if (layout->columns[position].form != FORM_HASH) return false;
    if (IsA(condition, NullTest)) return ((NullTest *)condition)->nulltesttype == IS_NULL;
    Oid comparison =
        IsA(condition, OpExpr) ? ((OpExpr *)condition)->opno : castNode(ScalarArrayOpExpr, condition)->opno;
    int strategy;
    Oid left;
    Oid right;
    get_op_opfamily_properties(comparison, path->indexinfo->opfamily[position], false, &strategy, &left, &right);
    return cell_query_can_pin(layout, position, strategy, right);
}

static bool has_first_order(const IndexPath *path, const BoxColumn *boxes) {
    if (linitial_int(path->indexorderbycols) != boxes->position) return false;
    Oid distance = linitial_node(OpExpr, path->indexorderbys)->opno;
    int strategy;
    Oid left;
    Oid right;
    get_op_opfamily_properties(distance, path->indexinfo->opfamily[boxes->position], true, &strategy, &left, &right);
    return get_op_rettype(distance) == FLOAT8OID && box_has_distance(boxes, strategy);
}

static void keep_orders(IndexPath *path, int count) {
    path->indexorderbys = list_copy_head(path->indexorderbys, count);
    path->indexorderbycols = list_copy_head(path->indexorderbycols, count);
    path->path.pathkeys = list_copy_head(path->path.pathkeys, count);
}

/* Estimates the distinct values that some columns have together, in the whole table. */
static double count_values(PlannerInfo *root, const IndexPath *path, List *columns) {
    double count = 1;
    foreach_ptr(Node, column, columns) {
        VariableStatData statistics;
        examine_variable(root, column, path->indexinfo->rel->relid, &statistics);
        count *= get_variable_numdistinct(&statistics, &(bool){false});
        ReleaseVariableStats(statistics);
    }
    return count;
}

List *cell_path_prepare(PlannerInfo *root, IndexPath *path, const IndexLayout *layout, double *spans) {
    List *conditions = NIL;
    bool is_narrowed[INDEX_MAX_KEYS] = {false};
    *spans = SPANS_OF_SEARCH;
    foreach_node(IndexClause, clause, path->indexclauses) {
        foreach_node(RestrictInfo, condition, clause->indexquals) {
            if (IsA(condition->clause, ScalarArrayOpExpr))
                *spans *= estimate_array_length(root, lsecond(((ScalarArrayOpExpr *)condition->clause)->args));
            if (!narrows(path, layout, clause->indexcol, condition->clause)) continue;
            conditions = lappend(conditions, condition);
            is_narrowed[clause->indexcol] = true;
        }
    }
    List *pinned = NIL;
    List *skipped = NIL;
    for (int i = 0; i < layout->column_count; i++) {
        if (layout->columns[i].form != FORM_HASH) continue;
        Expr *column = list_nth_node(TargetEntry, path->indexinfo->indextlist, i)->expr;
        if (skipped || !is_narrowed[i]) skipped = lappend(skipped, column);
        else pinned = lappend(pinned, column);
    }
    if (skipped) {
        double entries = path->indexinfo->tuples / count_values(root, path, pinned);
        double groups = count_values(root, path, skipped);
        *spans *= 1 + Min(groups * SPANS_OF_GROUP, entries / ENTRIES_IN_SPAN) / SPANS_OF_SEARCH;
    }
    /* A search for the nearest would queue entries of every group. */
    if (path->indexorderbys) keep_orders(path, !skipped && has_first_order(path, layout->boxes) ? 1 : 0);
    return conditions;
}
