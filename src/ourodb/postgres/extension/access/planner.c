/* Gives the planner the costs and abilities of stored tables and indexes.
 *
 * A scan pays for its requests and for the rows that cross the socket. The unit is seq_page_cost, and a table's pages
 * are the cost of reading all of it.
 */

#include "planner.h"

#include <math.h>

#include "../base/relations.h"
#include "../format/gist_classes.h"
#include "../format/index_drift.h"
#include "../format/keys.h"
#include "../scan/search.h"
#include "../scan/term_query.h"
#include "../transaction/as_of.h"
#include "../transaction/buffer.h"
#include "../transaction/rewrites.h"
#include "../transaction/row_counts.h"
#include "../transaction/snapshots.h"
#include "../transaction/transaction.h"
#include "../write/builds.h"
#include "cell_paths.h"
#include "parallel_paths.h"
#include "parallel_subqueries.h"
#include "vector_costs.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "optimizer/paths.h"
#include "optimizer/plancat.h"
#include "optimizer/planner.h"
#include "optimizer/restrictinfo.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/selfuncs.h"
#include "utils/snapmgr.h"

static const double REQUEST_COST = 6;
static const double SPAN_COST = 1;
static const double SCANNED_ROW_COST = 0.1;
static const double FETCHED_ROW_COST = 0.25;

/* A seek of a skip scan costs as much as so many scanned rows, with its request and its page. */
static const double SEEK_ROWS = 200;

/* A small table may have grown since ANALYZE, so a search by any index wins over reading all of it. */
static const double WHOLE_TABLE_COST = 8;

/* A plan that needs no order should show that it reads the whole table. */
static const double WHOLE_INDEX_FACTOR = 1.05;

/* What PostgreSQL assumes of a table that it has never analyzed. */
enum { UNKNOWN_TABLE_BYTES = 10 * BLCKSZ, ROW_OVERHEAD_BYTES = 28 };

/* More disabled nodes than any plan has, with room for the sums over a plan. */
enum { DISABLED_FOR_GOOD = 1000 };

static planner_hook_type next_planner;
static get_relation_info_hook_type next_relation_info;
static set_rel_pathlist_hook_type next_paths;

void planner_estimate_size(Relation table, int32 *widths, BlockNumber *pages, double *rows, double *visible_share) {
    *rows = table->rd_rel->reltuples;
    if (*rows < 0 && table->rd_rel->relhassubclass) *rows = 0;
    if (*rows < 0) *rows = UNKNOWN_TABLE_BYTES / (get_rel_data_width(table, widths) + ROW_OVERHEAD_BYTES);
    *rows = fmax(*rows, row_counts_estimate(table));
    *pages = Min(floor(WHOLE_TABLE_COST + *rows * SCANNED_ROW_COST), MaxBlockNumber);
    *visible_share = 0;
}

/* Whether entries can be used without their rows. Primary keys come with them, and drifting entries need them. */
static bool stands_alone(const IndexLayout *layout) {
    return layout->has_entries && !layout->may_drift && layout_has_plain_entries(layout);
}

static List *conditions_on(const IndexPath *path, int position) {
    List *conditions = NIL;
    foreach_node(IndexClause, clause, path->indexclauses) {
        if (clause->indexcol == position) conditions = list_concat(conditions, clause->indexquals);
    }
    return conditions;
}

static bool is_pin(const IndexPath *path, const IndexLayout *layout, int position, Expr *condition) {
    if (IsA(condition, NullTest)) return ((NullTest *)condition)->nulltesttype == IS_NULL;
    if (IsA(condition, RowCompareExpr)) return false;
    Oid comparison = IsA(condition, OpExpr) ? ((OpExpr *)condition)->opno : ((ScalarArrayOpExpr *)condition)->opno;
    int strategy;
    Oid left;
    Oid right;
    get_op_opfamily_properties(comparison, path->indexinfo->opfamily[position], false, &strategy, &left, &right);
    return (!layout->columns[position].has_inequalities || strategy == BTEqualStrategyNumber) &&
           search_can_pin(&layout->columns[position], right);
}

/* The condition with which search.c pins a column, or NULL. */
static RestrictInfo *find_pin(const IndexPath *path, const IndexLayout *layout, int position) {
    RestrictInfo *found = NULL;
    foreach_node(RestrictInfo, condition, conditions_on(path, position)) {
        if (found && !IsA(found->clause, ScalarArrayOpExpr)) break;
        if (is_pin(path, layout, position, condition->clause)) found = condition;
    }
    return found;
}

/* PostgreSQL doesn't tell a scan whether the plan needs its order. But the first column of a primary key is never null,
 * and neither is one with an equality. There IS NOT NULL is free to say so.
 */
static bool asks_for_order(const IndexClause *clause) {
    Expr *condition = clause->rinfo->clause;
    return clause->indexcol == 0 && IsA(condition, NullTest) && ((NullTest *)condition)->nulltesttype == IS_NOT_NULL;
}

static IndexLayout *own_layout_of(const IndexPath *path) {
    Relation index = index_open(path->indexinfo->indexoid, NoLock);
    IndexLayout *layout = layout_of_index(index);
    index_close(index, NoLock);
    return layout;
}

/* The layout that search_layout will choose. */
static IndexLayout *layout_of_path(const IndexPath *path) {
    IndexLayout *layout = own_layout_of(path);
    if (!layout->order) return layout;
    bool wants_order = layout->holds_rows && path->indexclauses && asks_for_order(linitial(path->indexclauses));
    for (int i = 0; layout->has_entries && i < layout->column_count; i++)
        wants_order |= layout->columns[i].is_beside && !find_pin(path, layout, i);
    return wants_order ? layout->order : layout;
}

typedef struct {
    List *conditions; /* The conditions that narrow the spans. */
    double spans;
    bool is_of_points;
    int pinned_count; /* How many columns have only listed values. */
} Reach;

static Reach reach_of_column(PlannerInfo *root, const IndexPath *path, const IndexLayout *layout, int position) {
    Form form = layout->columns[position].form;
    RestrictInfo *pin = find_pin(path, layout, position);
    if (!pin) return (Reach){layout->columns[position].has_order ? conditions_on(path, position) : NIL, .spans = 1};
    Reach reach = {.spans = 1, .is_of_points = !IsA(pin->clause, NullTest), .pinned_count = 1};
    if (form == FORM_NOTHING) return reach;
    reach.conditions = list_make1(pin);
    if (IsA(pin->clause, ScalarArrayOpExpr))
        reach.spans = estimate_array_length(root, lsecond(((ScalarArrayOpExpr *)pin->clause)->args));
    return reach;
}

static Reach reach_of(PlannerInfo *root, const IndexPath *path, const IndexLayout *layout) {
    Reach reach = {.spans = 1, .is_of_points = layout->is_strict};
    for (; reach.pinned_count < layout->column_count; reach.pinned_count++) {
        Reach column = reach_of_column(root, path, layout, reach.pinned_count);
        reach.conditions = list_concat(reach.conditions, column.conditions);
        reach.spans *= column.spans;
        reach.is_of_points &= column.is_of_points;
        if (column.pinned_count == 0) break;
    }
    return reach;
}

static Selectivity selectivity_of(PlannerInfo *root, const IndexPath *path, List *conditions) {
    return clauselist_selectivity(root, conditions, path->indexinfo->rel->relid, JOIN_INNER, NULL);
}

static double count_distinct(PlannerInfo *root, const IndexPath *path, int position) {
    VariableStatData statistics;
    Expr *column = list_nth_node(TargetEntry, path->indexinfo->indextlist, position)->expr;
    examine_variable(root, (Node *)column, 0, &statistics);
    double count = get_variable_numdistinct(&statistics, &(bool){false});
    ReleaseVariableStats(statistics);
    return count;
}

/* Lowers the rows in a search's spans to those that a skip scan finds, and returns its cost in scanned rows. */
static double estimate_skip_scan(PlannerInfo *root, const IndexPath *path, const IndexLayout *layout, Reach reach,
                                 double *rows) {
    int last = path->indexclauses ? llast_node(IndexClause, path->indexclauses)->indexcol : 0;
    double scanned = *rows;
    double groups = reach.spans;
    for (int position = reach.pinned_count; last > reach.pinned_count && position <= last; position++) {
        Reach column = reach_of_column(root, path, layout, position);
        Selectivity share = selectivity_of(root, path, column.conditions);
        if (position > reach.pinned_count) *rows = clamp_row_est(*rows * share);
        scanned = Min(scanned, *rows + groups * (column.spans + 1) * SEEK_ROWS);
        groups *= column.pinned_count > 0 ? column.spans : Max(1, share * count_distinct(root, path, position));
    }
    return scanned;
}

/* A search of a BRIN index uses one column. This picks the best, and leaves the other conditions to the filter. */
static Reach reach_of_brin(PlannerInfo *root, IndexPath *path, const IndexLayout *layout) {
    Reach best = {.spans = 1};
    List *all = path->indexclauses;
    int chosen = -1;
    foreach_node(IndexClause, clause, all) {
        Reach column = reach_of_column(root, path, layout, clause->indexcol);
        if (chosen >= 0 && selectivity_of(root, path, column.conditions) >= selectivity_of(root, path, best.conditions))
            continue;
        best = (Reach){column.conditions, .spans = column.spans};
        chosen = clause->indexcol;
    }
    path->indexclauses = NIL;
    foreach_node(IndexClause, clause, all) {
        if (clause->indexcol == chosen) path->indexclauses = lappend(path->indexclauses, clause);
    }
    return best;
}

/* How many terms a condition on a GIN index reads. 0: they don't narrow the search. */
static double count_terms(PlannerInfo *root, const IndexPath *path, IndexLayout *layout, int position,
                          Expr *condition) {
    if (layout->columns[position].form == FORM_NOTHING) return 0;
    ScalarArrayOpExpr *any = IsA(condition, ScalarArrayOpExpr) ? (ScalarArrayOpExpr *)condition : NULL;
    Oid comparison = any ? any->opno : castNode(OpExpr, condition)->opno;
    int strategy = get_op_opfamily_strategy(comparison, path->indexinfo->opfamily[position]);
    if (term_strategy_of(layout, position, strategy) == InvalidStrategy) return 0;
    Node *argument = estimate_expression_value(root, any ? lsecond(any->args) : get_rightop(condition));
    if (any || !IsA(argument, Const) || ((Const *)argument)->constisnull) {
        if (term_column_has_ranges(layout, position) && get_oprrest(comparison) != F_EQSEL) return 0;
        return any ? Max(1, estimate_array_length(root, argument)) : 1;
    }
    ScanKeyData key = {.sk_attno = position + 1, .sk_argument = ((Const *)argument)->constvalue};
    key.sk_strategy = strategy;
    scratch_begin();
    TermQuery query = term_query_of(layout, &key, 1);
    int count = term_query_narrows(&query) ? Max(1, query.count) : 0;
    scratch_end();
    return count;
}

static Reach reach_of_terms(PlannerInfo *root, const IndexPath *path, IndexLayout *layout) {
    Reach reach = {0};
    for (int position = 0; position < layout->column_count; position++) {
        foreach_node(RestrictInfo, condition, conditions_on(path, position)) {
            double count = count_terms(root, path, layout, position, condition->clause);
            if (count > 0) reach.conditions = lappend(reach.conditions, condition);
            reach.spans += count;
        }
    }
    return reach;
}

/* Whether a scan gives a column in order. One without an order must have only one value there. A column with runs is
 * sorted within each span, but not across the spans of a list.
 */
static bool is_ordered(const IndexPath *path, const IndexLayout *layout, int position) {
    const KeyColumn *column = &layout->columns[position];
    if (column->has_order && !column->has_runs) return true;
    RestrictInfo *pin = find_pin(path, layout, position);
    return pin ? !IsA(pin->clause, ScalarArrayOpExpr) : column->has_order;
}

/* How many of a path's pathkeys its first columns give. */
static int count_leading_pathkeys(PlannerInfo *root, const IndexPath *path, int column_count) {
    if (column_count == path->indexinfo->nkeycolumns) return list_length(path->path.pathkeys);
    IndexOptInfo leading = *path->indexinfo;
    leading.nkeycolumns = column_count;
    List *order = build_index_pathkeys(root, &leading, path->indexscandir);
    return Min(list_length(path->path.pathkeys), list_length(order));
}

/* How many of them precede its first column without an order. */
static int count_pathkeys(PlannerInfo *root, const IndexPath *path, const IndexLayout *layout) {
    int count = 0;
    while (count < layout->column_count && is_ordered(path, layout, count)) count++;
    return count_leading_pathkeys(root, path, count);
}

/* The query's own IS NOT NULL becomes a filter. Other paths share the list. */
static void drop_requests_for_order(IndexPath *path) {
    path->indexclauses = list_copy(path->indexclauses);
    foreach_node(IndexClause, clause, path->indexclauses) {
        if (asks_for_order(clause)) path->indexclauses = foreach_delete_current(path->indexclauses, clause);
    }
}

static bool sorts_labels_on_request(const IndexPath *path, const IndexLayout *layout) {
    RestrictInfo *pin = layout_sorts_on_request(layout) ? find_pin(path, layout, 0) : NULL;
    return pin && !IsA(pin->clause, NullTest);
}

static bool needs_sorted_labels(PlannerInfo *root, const IndexPath *path, const IndexLayout *layout) {
    if (!path->path.pathkeys || !sorts_labels_on_request(path, layout)) return false;
    int position = layout_next_with_runs(layout, 0);
    while (position < layout->column_count && find_pin(path, layout, position))
        position = layout_next_with_runs(layout, position + 1);
    return count_leading_pathkeys(root, path, position) < list_length(path->path.pathkeys);
}

/* An index has the rows of the time of its build. A STABLE function plans under the moment of its caller. */
static bool is_built_later(Relation table, Relation index) {
    Bytes space = relation_space(index);
    if (space_is_private(buffer_space(space)))
        return IsolationUsesXactSnapshot() && !space_is_private(buffer_space(relation_space(table)));
    return ActiveSnapshotSet() && rewrites_is_later(space, *view_of(GetActiveSnapshot()).moment);
}

static bool has_usable_order_entries(PlannerInfo *root, const IndexLayout *layout) {
    Relation index = index_open(layout->index, NoLock);
    Relation table = table_open(index->rd_index->indrelid, NoLock);
    bool is_later = is_built_later(table, index);
    table_close(table, NoLock);
    index_close(index, NoLock);
    root->glob->transientPlan |= is_later;
    return !is_later && !layout->order->has_other_weights;
}

static bool gains_by_order_entries(PlannerInfo *root, const IndexPath *path, const IndexLayout *layout) {
    bool is_bounded = false;
    for (int i = 0; i < layout->column_count; i++) {
        if (find_pin(path, layout, i)) continue;
        /* A comparison of rows counts as a condition on its first column. */
        foreach_node(RestrictInfo, condition, conditions_on(path, i))
            is_bounded |= IsA(condition->clause, RowCompareExpr);
        if (layout->columns[i].is_beside && (is_bounded || conditions_on(path, i))) return true;
    }
    return path->path.pathkeys && count_pathkeys(root, path, layout->order) > count_pathkeys(root, path, layout);
}

/* Decides whether a primary key that holds the rows is searched by its order entries, which costs a fetch for each row. */
static IndexLayout *choose_keys_of_rows(PlannerInfo *root, IndexPath *path, IndexLayout *layout) {
    drop_requests_for_order(path);
    return gains_by_order_entries(root, path, layout) && has_usable_order_entries(root, layout) ? layout->order
                                                                                                : layout;
}

static void ask_for_order(PlannerInfo *root, IndexPath *path) {
    NullTest *test = makeNode(NullTest);
    test->arg = linitial_node(TargetEntry, path->indexinfo->indextlist)->expr;
    test->nulltesttype = IS_NOT_NULL;
    test->location = -1;
    IndexClause *clause = makeNode(IndexClause);
    clause->rinfo = make_simple_restrictinfo(root, &test->xpr);
    clause->indexquals = list_make1(clause->rinfo);
    path->indexclauses = lcons(clause, path->indexclauses);
}

/* Chooses the keys that a path searches, and ends its order before the first column without one. This has to happen
 * while the path is priced: PostgreSQL next drops the dearer paths whose order this one claims.
 */
static IndexLayout *prepare_path(PlannerInfo *root, IndexPath *path) {
    IndexLayout *own = own_layout_of(path);
    IndexLayout *layout = own->holds_rows && own->order ? choose_keys_of_rows(root, path, own) : layout_of_path(path);
    if (sorts_labels_on_request(path, layout)) drop_requests_for_order(path);
    if (layout->is_order && layout->has_other_weights) {
        /* This scan would fail, so any plan that the user has disabled is better. A bitmap scan reads the own keys. */
        path->path.disabled_nodes = DISABLED_FOR_GOOD;
        layout = own;
    }
    if (path->path.pathkeys && !path->indexorderbys)
        path->path.pathkeys = list_copy_head(path->path.pathkeys, count_pathkeys(root, path, layout));
    return layout;
}

/* The cost of one loop's spans. A spread index reads each from all buckets, and in no batch. The plan's first span is
 * free even there, for the reason of WHOLE_TABLE_COST.
 */
static double cost_of_spans(const IndexLayout *layout, Reach reach, double loops) {
    if (reach.is_of_points) return 0;
    if (layout->is_spread) return Max(reach.spans - 1 / loops, 0) * BUCKET_COUNT * REQUEST_COST;
    return Max(reach.spans - 1, 0) * SPAN_COST;
}

/* Gives the whole cost, but for the first request. With no selectivity PostgreSQL adds none for the table's pages, and
 * intersects no bitmaps, which bitmap_scan.c relies on.
 */
static void estimate_index(PlannerInfo *root, IndexPath *path, double loops, Cost *startup, Cost *total,
                           Selectivity *selectivity, double *correlation, double *pages) {
    RelOptInfo *table = path->indexinfo->rel;
    IndexLayout *layout = prepare_path(root, path);
    Reach reach = {0};
    if (layout->boxes) reach.conditions = cell_path_prepare(root, path, layout, &reach.spans);
    else if (layout->gin) reach = reach_of_terms(root, path, layout);
    else if (layout->format == FORMAT_BRIN) reach = reach_of_brin(root, path, layout);
    else reach = reach_of(root, path, layout);
    /* Without terms, even a partial GIN index reads the table. */
    List *conditions =
        layout->gin && !reach.conditions ? NIL : add_predicate_to_index_quals(path->indexinfo, reach.conditions);
    double rows = clamp_row_est(table->tuples * selectivity_of(root, path, conditions));
    if (reach.is_of_points) rows = Min(rows, reach.spans);
    double scanned = layout->is_btree ? estimate_skip_scan(root, path, layout, reach, &rows) : rows;
    double cost = scanned * SCANNED_ROW_COST + cost_of_spans(layout, reach, loops);
    if (layout->has_entries && !(path->path.pathtype == T_IndexOnlyScan && stands_alone(layout)))
        cost += REQUEST_COST + rows * FETCHED_ROW_COST;
    if (conditions == NIL) cost = (cost + WHOLE_TABLE_COST) * WHOLE_INDEX_FACTOR;
    *startup = index_other_operands_eval_cost(root, get_quals_from_indexclauses(path->indexclauses));
    *total = *startup + cost * seq_page_cost + scanned * (cpu_tuple_cost + table->baserestrictcost.per_tuple);
    *selectivity = 0;
    *correlation = 1;
    *pages = 0;
    if ((layout->is_order && own_layout_of(path)->holds_rows) || needs_sorted_labels(root, path, layout))
        ask_for_order(root, path);
}

static void estimate_vectors(PlannerInfo *root, IndexPath *path, double loops, Cost *startup, Cost *total,
                             Selectivity *selectivity, double *correlation, double *pages) {
    RelOptInfo *table = path->indexinfo->rel;
    Selectivity share = clauselist_selectivity(root, path->indexinfo->indpred, table->relid, JOIN_INNER, NULL);
    VectorCost cost = vector_cost_of(root, path, layout_of_path(path), share * table->tuples);
    Cost of_row = (SCANNED_ROW_COST + FETCHED_ROW_COST) * seq_page_cost + cpu_tuple_cost;
    *startup = REQUEST_COST * seq_page_cost + cost.first_rows * of_row;
    *total = *startup + share * table->tuples * (cost.rows_per_row * of_row + table->baserestrictcost.per_tuple);
    *selectivity = *pages = 0;
    *correlation = 1;
}

/* A primary key finds the rows of any time in the table's own space. */
static bool is_ahead_of_moment(Relation table, Relation index) {
    if (!is_built_later(table, index)) return false;
    return space_is_private(buffer_space(relation_space(index))) || !index->rd_index->indisprimary ||
           !layout_of_index(index)->holds_rows || as_of_had_other_keys(index);
}

/* The layout of an expression runs its owner's functions, which a query that can't use the index should not. */
static void offer_columns(IndexOptInfo *info, Relation index) {
    if (info->indexprs || (info->indpred && index_may_drift(index))) return;
    IndexLayout *layout = layout_of_index(index);
    for (int i = 0; stands_alone(layout) && key_has_values(layout, i); i++) info->canreturn[i] = true;
}

static void adapt_indexes(PlannerInfo *root, Relation table, RelOptInfo *relation) {
    foreach_node(IndexOptInfo, info, relation->indexlist) {
        Relation index = index_open(info->indexoid, NoLock);
        bool is_ahead = is_ahead_of_moment(table, index) || snapshot_is_imported_before(index);
        root->glob->transientPlan |= is_ahead;
        if (is_ahead || !index_is_usable(index) || build_is_due(table, index))
            relation->indexlist = foreach_delete_current(relation->indexlist, info);
        else offer_columns(info, index);
        /* Terms serve only what GIN can do. */
        if (index_is_gist(index) && gist_format_of(index) == FORMAT_BORROWED_TERMS)
            info->amhasgettuple = info->amcanorderbyop = info->amsearchnulls = false;
        index_close(index, NoLock);
        info->amcanmarkpos = false;
        /* Of extensions' methods, only pgvector's are usable. */
        info->amcostestimate = info->relam >= FirstNormalObjectId ? estimate_vectors : estimate_index;
    }
}

static void on_relation_info(PlannerInfo *root, Oid oid, bool is_parent, RelOptInfo *relation) {
    if (next_relation_info) next_relation_info(root, oid, is_parent, relation);
    Relation table = table_open(oid, NoLock);
    if (table_is_stored(table)) {
        adapt_indexes(root, table, relation);
        parallel_paths_suppress(relation);
    }
    table_close(table, NoLock);
}

/* The executor tests rows that a partial index lacks, and its expressions may fail for those. So the predicate comes
 * first. Under COALESCE the planner doesn't recognize it, and plans the rest as usual.
 */
static Path *with_predicate_first(const IndexPath *path) {
    CoalesceExpr *predicate = makeNode(CoalesceExpr);
    predicate->coalescetype = BOOLOID;
    predicate->args = list_make2(make_ands_explicit(path->indexinfo->indpred), makeBoolConst(false, false));
    IndexClause *first = makeNode(IndexClause);
    first->rinfo = makeNode(RestrictInfo);
    first->rinfo->clause = (Expr *)predicate;
    IndexPath *copy = memcpy(makeNode(IndexPath), path, sizeof *path);
    copy->indexclauses = lcons(first, list_copy(path->indexclauses));
    return &copy->path;
}

static Path *adapt_bitmap(Path *path) {
    if (IsA(path, BitmapAndPath)) elog(ERROR, "the planner intersects the searches of a stored table");
    if (IsA(path, IndexPath)) {
        IndexOptInfo *index = ((IndexPath *)path)->indexinfo;
        return index->indpred && index->indexprs ? with_predicate_first((IndexPath *)path) : path;
    }
    ListCell *branch;
    foreach(branch, ((BitmapOrPath *)path)->bitmapquals) lfirst(branch) = adapt_bitmap(lfirst(branch));
    return path;
}

static void adapt_path(Path *path) {
    path->startup_cost += REQUEST_COST * seq_page_cost;
    path->total_cost += REQUEST_COST * seq_page_cost;
    if (IsA(path, BitmapHeapPath))
        ((BitmapHeapPath *)path)->bitmapqual = adapt_bitmap(((BitmapHeapPath *)path)->bitmapqual);
    if (!IsA(path, IndexPath)) return;
    /* The planner makes an index-only scan of any index for a query that needs no column. */
    if (!stands_alone(layout_of_path((IndexPath *)path))) path->pathtype = T_IndexScan;
}

/* Processes can divide one span of keys that the store has in their final order (shared_scans.h). */
static void add_parallel_twin(PlannerInfo *root, Relation table, Path *path) {
    double rows = path->parent->tuples;
    if (IsA(path, IndexPath)) {
        IndexPath *search = (IndexPath *)path;
        IndexLayout *layout = layout_of_path(search);
        if (!layout->is_btree) return;
        Reach reach = reach_of(root, search, layout);
        bool is_sorted = layout_next_with_runs(layout, reach.pinned_count) < layout->column_count;
        if (reach.is_of_points || reach.spans > 1 || is_sorted) return;
        rows *= selectivity_of(root, search, add_predicate_to_index_quals(search->indexinfo, reach.conditions));
        rows = estimate_skip_scan(root, search, layout, reach, &(double){rows});
    }
    parallel_path_add(table, path, rows);
}

static void on_paths(PlannerInfo *root, RelOptInfo *relation, Index number, RangeTblEntry *entry) {
    if (next_paths) next_paths(root, relation, number, entry);
    if (entry->rtekind != RTE_RELATION || entry->inh || IS_DUMMY_REL(relation)) return;
    Relation table = table_open(entry->relid, NoLock);
    if (table_is_stored(table)) {
        foreach_ptr(Path, path, relation->pathlist) {
            adapt_path(path);
            if (parallel_path_is_possible(path)) add_parallel_twin(root, table, path);
        }
    }
    table_close(table, NoLock);
}

/* The parser casts each number in "bigint IN (1, 2, ...)", and the planner would start an executor for each cast. */
static bool widen_listed_integers(Node *node, void *context) {
    if (!node || !IsA(node, ArrayExpr)) return expression_tree_walker(node, widen_listed_integers, context);
    ListCell *cell;
    foreach(cell, ((ArrayExpr *)node)->elements) {
        FuncExpr *cast = lfirst(cell);
        if (!IsA(cast, FuncExpr) || cast->funcid != F_INT8_INT4 || !IsA(linitial(cast->args), Const)) continue;
        Const *number = linitial(cast->args);
        Datum wide = Int64GetDatum(DatumGetInt32(number->constvalue));
        lfirst(cell) = makeConst(INT8OID, -1, InvalidOid, sizeof(int64), wide, number->constisnull, FLOAT8PASSBYVAL);
    }
    return false;
}

static PlannedStmt *on_plan(Query *query, const char *text, int options, ParamListInfo parameters) {
    widen_listed_integers((Node *)query->jointree, NULL);
    PlannedStmt *plan = next_planner(query, text, options, parameters);
    if (plan->parallelModeNeeded) parallel_subqueries_lift(plan);
    return plan;
}

void planner_init(void) {
    next_planner = planner_hook ? planner_hook : standard_planner;
    next_relation_info = get_relation_info_hook;
    next_paths = set_rel_pathlist_hook;
    planner_hook = on_plan;
    get_relation_info_hook = on_relation_info;
    set_rel_pathlist_hook = on_paths;
}
