/* Says how far a plan's node may run ahead of its parent.
 *
 * A node runs ahead only through rows that the plan is sure to ask for. A further row might raise an error that
 * PostgreSQL never meets, or take a scan of the whole table. And since the parent uses up every buffered row, a buffer
 * is empty whenever the plan restarts the node, or a cursor pauses.
 *
 * Running ahead still changes the order of the plan's work. So that work must have no effects that depend on the order.
 */

#include "run_ahead.h"

#include "../base/relations.h"
#include "../transaction/statement.h"
#include "queue_joins.h"
#include "row_buffers.h"

#include "access/table.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

/* A walk down a plan, in search of the nodes that ask `sought` for rows. */
typedef struct {
    PlanState *root;
    int64 fetched_count;
    PlanState *sought;
    PlanState *parent;
    int64 rows; /* The least that any of them is sure to ask for; 0 until the first is found. */
} Readers;

static int64 rows_of_limit(const LimitState *limit, int64 rows) {
    int64 skipped = Max(0, limit->offset - limit->position);
    if (!limit->noCount) rows = Min(rows, limit->count - Max(0, limit->position - limit->offset));
    return rows > ALL_ROWS - skipped ? ALL_ROWS : Max(1, rows + skipped);
}

bool reads_all_before_its_first_row(PlanState *node) {
    AggStrategy strategy = IsA(node, AggState) ? ((AggState *)node)->aggstrategy : AGG_SORTED;
    return IsA(node, HashState) || IsA(node, SortState) || strategy == AGG_PLAIN || strategy == AGG_HASHED;
}

/* Whether a node that gives all its rows reads all rows of a child. */
static bool reads_to_the_end(PlanState *node, PlanState *child) {
    switch (nodeTag(node)) {
    case T_AggState:
    case T_GatherMergeState:
    case T_GatherState:
    case T_GroupState:
    case T_IncrementalSortState:
    case T_MergeAppendState:
    case T_ProjectSetState:
    case T_UniqueState: return true;
    /* A hash join may take its first outer row, and then find that it has no inner ones. */
    case T_HashJoinState: return ((HashJoinState *)node)->hj_HashTable != NULL;
    case T_NestLoopState:
        return child == outerPlanState(node) || queue_join_reads_all(node) ||
               (!((JoinState *)node)->single_match && ((JoinState *)node)->jointype != JOIN_ANTI);
    case T_WindowAggState: return !((WindowAggState *)node)->runcondition;
    default: return false;
    }
}

static bool varies_by_run(Node *node, void *context) {
    if (node && (IsA(node, SubPlan) || (IsA(node, Param) && ((Param *)node)->paramkind != PARAM_EXTERN))) return true;
    return expression_tree_walker(node, varies_by_run, context);
}

/* A LIMIT knows its count only from its first run on. */
static int64 rows_of_run_max(PlanState *node) {
    if (!node) return ALL_ROWS;
    switch (nodeTag(node)) {
    case T_LimitState: {
        LimitState *limit = (LimitState *)node;
        Node *count = ((Limit *)node->plan)->limitCount;
        bool is_fixed = limit->count > 0 && !limit->noCount && limit->limitOption != LIMIT_OPTION_WITH_TIES &&
                        !varies_by_run(count, NULL) && !contain_mutable_functions(count);
        return is_fixed ? limit->count : ALL_ROWS;
    }
    case T_AggState: return ((Agg *)node->plan)->numCols == 0 && !((Agg *)node->plan)->groupingSets ? 1 : ALL_ROWS;
    case T_SubqueryScanState: return rows_of_run_max(((SubqueryScanState *)node)->subplan);
    case T_MaterialState:
    case T_MemoizeState:
    case T_ResultState: return rows_of_run_max(outerPlanState(node));
    default: return ALL_ROWS;
    }
}

/* The most results that a nested loop gives for one outer row: at least 1, and ALL_ROWS if that is unknown. */
static int64 results_of_outer_row_max(NestLoopState *join) {
    return join->js.single_match || join->js.jointype == JOIN_ANTI ? 1 : rows_of_run_max(innerPlanState(join));
}

static int64 rows_of_child(const Readers *readers, PlanState *node, PlanState *child) {
    if (reads_all_before_its_first_row(node)) return ALL_ROWS;
    /* A change runs to its end even if nobody reads its rows. Only SPI can stop it, by a count of returned rows. */
    if (IsA(node, ModifyTableState))
        return node == readers->root && ((ModifyTable *)node->plan)->returningLists ? readers->fetched_count : ALL_ROWS;
    int64 rows = run_ahead_rows(readers->root, node, readers->fetched_count);
    switch (nodeTag(node)) {
    case T_LimitState: return rows_of_limit((LimitState *)node, rows);
    /* Each row of these nodes takes at least one row of the child. */
    case T_AppendState:
    case T_CteScanState:
    case T_LockRowsState:
    case T_MaterialState:
    case T_ResultState:
    case T_SubqueryScanState: return rows;
    case T_NestLoopState:
        if (rows != ALL_ROWS && child == outerPlanState(node))
            return (rows - 1) / results_of_outer_row_max((NestLoopState *)node) + 1;
        return rows == ALL_ROWS && reads_to_the_end(node, child) ? ALL_ROWS : 1;
    default: return rows == ALL_ROWS && reads_to_the_end(node, child) ? ALL_ROWS : 1;
    }
}

SubPlan *subquery_of(PlanState *node, PlanState *plan) {
    foreach_node(SubPlanState, subquery, node->initPlan) {
        if (subquery->planstate == plan) return subquery->subplan;
    }
    foreach_node(SubPlanState, subquery, node->subPlan) {
        if (subquery->planstate == plan) return subquery->subplan;
    }
    return NULL;
}

static void note_reader(Readers *readers, int64 rows) {
    readers->rows = readers->rows == 0 ? rows : Min(readers->rows, rows);
}

/* A WITH query hangs on some node as a subquery, but its readers are its scans. Any of them may be the one that asks. */
static bool find_readers(PlanState *node, Readers *readers) {
    PlanState *parent = readers->parent;
    if (node == readers->sought) {
        SubPlan *subquery = subquery_of(parent, node);
        if (subquery && subquery->subLinkType == CTE_SUBLINK) return false;
        if (!subquery) note_reader(readers, rows_of_child(readers, parent, node));
        else note_reader(readers, subquery->subLinkType == ARRAY_SUBLINK || subquery->useHashTable ? ALL_ROWS : 1);
        return true;
    }
    if (IsA(node, CteScanState) && ((CteScanState *)node)->cteplanstate == readers->sought)
        note_reader(readers, rows_of_child(readers, node, readers->sought));
    readers->parent = node;
    bool has_found_all = planstate_tree_walker(node, find_readers, readers);
    readers->parent = parent;
    return has_found_all;
}

int64 run_ahead_rows(PlanState *root, PlanState *node, int64 fetched_count) {
    if (node == root) return fetched_count;
    check_stack_depth();
    Readers readers = {root, fetched_count, .sought = node};
    find_readers(root, &readers);
    /* The readers haven't got the rows in the node's own buffer yet, and so still count them as wanted. */
    const RowBuffer *buffer = readers.rows == ALL_ROWS ? NULL : row_buffer_of(node);
    if (buffer) readers.rows -= buffer->count - buffer->position;
    return Max(1, readers.rows);
}

int64 run_ahead_fetched_count(PlanState *root) {
    if (current_statement->plan != root) return 1;
    uint64 count = current_statement->fetched_count;
    if (count == 0) return ALL_ROWS;
    return count > root->state->es_processed ? (int64)(count - root->state->es_processed) : 1;
}

/* A search for effects in the node that would run ahead, and in the rest of the plan. */
typedef struct {
    PlanState *root;
    PlanState *ahead;
    bool draws_ahead; /* The calls of nextval() may lie in that node, and then nowhere else. */
    PlanState *parent;
    bool is_inside;       /* The search is in the node that would run ahead. */
    bool is_streamed;     /* And the rows that it sees there come one by one, between the rest of the plan's work. */
    bool is_inserted;     /* The search is below an INSERT, and not in the input that would run ahead of that INSERT. */
    bool runs_once;       /* The search is in a node that the plan never restarts. */
    PlanState **followed; /* Gets the node for run_ahead_follows. NULL: no node is excused. */
    Bitmapset *varying;   /* The parameters that get new values between two rows of the node that runs ahead. */
} Search;

/* Older schemas take their UUIDs from uuid-ossp or pgcrypto, whose functions have no fixed OIDs. */
bool function_makes_uuids(Oid function) {
    if (function < FirstGenbkiObjectId)
        return function == F_GEN_RANDOM_UUID || function == F_UUIDV4 || function == F_UUIDV7_;
    HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
    if (!row) return false;
    bool is_in_c = ((Form_pg_proc)GETSTRUCT(row))->prolang == ClanguageId;
    char *symbol = is_in_c ? TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc)) : "";
    ReleaseSysCache(row);
    return strcmp(symbol, "uuid_generate_v1") == 0 || strcmp(symbol, "uuid_generate_v1mc") == 0 ||
           strcmp(symbol, "uuid_generate_v4") == 0 || strcmp(symbol, "pg_random_uuid") == 0;
}

/* Clocks and random numbers are volatile, but no value of theirs could prove when it was computed. The numbers of a
 * sequence keep their order as long as all calls stay behind, or all run ahead. The rows of an INSERT in WITH get theirs
 * in order anyway, and PostgreSQL promises no order between that INSERT and the rest of the statement.
 */
static bool has_effects(Oid function, void *context) {
    const Search *search = context;
    switch (function) {
    case F_CLOCK_TIMESTAMP:
    case F_RANDOM_:
    case F_RANDOM_INT4_INT4:
    case F_RANDOM_INT8_INT8:
    case F_RANDOM_NUMERIC_NUMERIC: return false;
    case F_NEXTVAL: return !search->is_inserted && search->is_inside != search->draws_ahead;
    default: return func_volatile(function) == PROVOLATILE_VOLATILE && !function_makes_uuids(function);
    }
}

static bool has_volatile_check(Oid domain) {
    DomainConstraintRef *checks = palloc_object(DomainConstraintRef);
    InitDomainConstraintRef(domain, checks, CurrentMemoryContext, false);
    foreach_ptr(DomainConstraintState, check, checks->constraints) {
        if (contain_volatile_functions((Node *)check->check_expr)) return true;
    }
    return false;
}

static bool expression_has_effects(Node *node, Search *search) {
    if (!node) return false;
    if (search->draws_ahead && IsA(node, CoerceToDomain) && has_volatile_check(exprType(node))) return true;
    if (IsA(node, NextValueExpr)) return has_effects(F_NEXTVAL, search);
    return check_functions_in_node(node, has_effects, search) ||
           expression_tree_walker(node, expression_has_effects, search);
}

/* Returns a node's expressions, but for the keys of indexes, hashes and merges, which are never volatile. */
static List *expressions_of(Plan *plan) {
    List *expressions = list_make2(plan->targetlist, plan->qual);
    switch (nodeTag(plan)) {
    case T_FunctionScan: return lappend(expressions, ((FunctionScan *)plan)->functions);
    case T_TableFuncScan: return lappend(expressions, ((TableFuncScan *)plan)->tablefunc);
    case T_ValuesScan: return lappend(expressions, ((ValuesScan *)plan)->values_lists);
    case T_Result: return lappend(expressions, ((Result *)plan)->resconstantqual);
    case T_HashJoin:
    case T_MergeJoin:
    case T_NestLoop: return lappend(expressions, ((Join *)plan)->joinqual);
    case T_ModifyTable: {
        ModifyTable *change = (ModifyTable *)plan;
        expressions = list_concat(expressions, list_make2(change->onConflictSet, change->onConflictWhere));
        return list_concat(expressions, list_make4(change->returningLists, change->withCheckOptionLists,
                                                   change->mergeActionLists, change->mergeJoinConditions));
    }
    default: return expressions;
    }
}

/* A test of an expression, and of the subqueries that computing it would run. PostgreSQL's walkers don't enter these. */
typedef struct {
    EState *state;
    bool (*test)(Node *expression);
} DeepTest;

static bool holds_deeply(Node *expression, DeepTest *deep);

/* A subquery that locks rows passes each test, since it has effects and may skip other rows the next time. */
static bool holds_in_plan(PlanState *node, DeepTest *deep) {
    check_stack_depth();
    if (IsA(node, LockRowsState) || holds_deeply((Node *)expressions_of(node->plan), deep)) return true;
    CteScanState *with = IsA(node, CteScanState) ? (CteScanState *)node : NULL;
    if (with && !with->leader->eof_cte && holds_in_plan(with->cteplanstate, deep)) return true;
    return planstate_tree_walker(node, holds_in_plan, deep);
}

static bool holds_in_subqueries(Node *node, DeepTest *deep) {
    if (!node) return false;
    if (IsA(node, Param) && ((Param *)node)->paramkind == PARAM_EXEC) {
        SubPlanState *pending = deep->state->es_param_exec_vals[((Param *)node)->paramid].execPlan;
        return pending && holds_in_plan(pending->planstate, deep);
    }
    if (IsA(node, SubPlan) &&
        holds_in_plan(list_nth(deep->state->es_subplanstates, ((SubPlan *)node)->plan_id - 1), deep))
        return true;
    return expression_tree_walker(node, holds_in_subqueries, deep);
}

static bool holds_deeply(Node *expression, DeepTest *deep) {
    return deep->test(expression) || holds_in_subqueries(expression, deep);
}

static bool has_own_effects(Node *expression) {
    return expression_has_effects(expression, &(Search){.is_inside = true});
}

bool expression_may_run_again(EState *state, Node *expression) {
    return !holds_deeply(expression, &(DeepTest){state, has_own_effects});
}

bool expression_is_repeatable(EState *state, Node *expression) {
    return !holds_deeply(expression, &(DeepTest){state, contain_volatile_functions});
}

static bool trigger_is_enabled(const Trigger *trigger) {
    bool is_replica = SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA;
    return trigger->tgenabled == TRIGGER_FIRES_ALWAYS ||
           trigger->tgenabled == (is_replica ? TRIGGER_FIRES_ON_REPLICA : TRIGGER_FIRES_ON_ORIGIN);
}

/* An upsert may update, and an update may move a row between partitions by a delete and an insert. */
static int events_of(const ModifyTable *change) {
    int all = TRIGGER_TYPE_INSERT | TRIGGER_TYPE_UPDATE | TRIGGER_TYPE_DELETE;
    switch (change->operation) {
    case CMD_INSERT:
        return TRIGGER_TYPE_INSERT | (change->onConflictAction == ONCONFLICT_UPDATE ? TRIGGER_TYPE_UPDATE : 0);
    case CMD_UPDATE: return change->partColsUpdated ? all : TRIGGER_TYPE_UPDATE;
    case CMD_DELETE: return TRIGGER_TYPE_DELETE;
    default: return all;
    }
}

/* Whether a table has triggers that fire before or instead of a row's change, or is foreign. `events` are TRIGGER_TYPEs.
 * AFTER triggers fire once the plan has ended, so they don't count.
 */
static bool runs_users_code_for_rows(const ResultRelInfo *target, int events) {
    for (int i = 0; target->ri_TrigDesc && i < target->ri_TrigDesc->numtriggers; i++) {
        const Trigger *trigger = &target->ri_TrigDesc->triggers[i];
        int type = trigger->tgtype;
        if (TRIGGER_FOR_ROW(type) && !TRIGGER_FOR_AFTER(type) && type & events && trigger_is_enabled(trigger))
            return true;
    }
    return target->ri_FdwRoutine != NULL;
}

static bool has_ended(PlanState *node) { return IsA(node, ModifyTableState) && ((ModifyTableState *)node)->mt_done; }

int run_ahead_ended_changes(PlanState *root) {
    int count = 0;
    foreach_ptr(PlanState, change, root->state->es_auxmodifytables) count += has_ended(change);
    return count;
}

/* The plan lists no partition for a new or moved row, since it finds that only when it has the row. */
static bool routes_rows(ModifyTableState *change) {
    return change->rootResultRelInfo->ri_RelationDesc->rd_rel->relkind == RELKIND_PARTITIONED_TABLE &&
           events_of((ModifyTable *)change->ps.plan) & TRIGGER_TYPE_INSERT;
}

List *tables_locked_by(PlanState *node) {
    List *tables = NIL;
    if (IsA(node, LockRowsState)) {
        foreach_ptr(ExecAuxRowMark, mark, ((LockRowsState *)node)->lr_arowMarks)
            tables = lappend_oid(tables, mark->rowmark->relid);
    }
    if (IsA(node, ModifyTableState)) {
        ModifyTableState *change = (ModifyTableState *)node;
        Oid target = RelationGetRelid(change->rootResultRelInfo->ri_RelationDesc);
        tables = routes_rows(change) ? find_all_inheritors(target, NoLock, NULL) : list_make1_oid(target);
        for (int i = 0; i < change->mt_nrels; i++)
            tables = lappend_oid(tables, RelationGetRelid(change->resultRelInfo[i].ri_RelationDesc));
    }
    return tables;
}

/* Whether `sought` is this node, or one that it runs: below it, in a subquery, or in a WITH query that it scans. */
static bool plan_runs_node(PlanState *node, PlanState *sought) {
    check_stack_depth();
    if (node == sought) return true;
    if (IsA(node, CteScanState) && plan_runs_node(((CteScanState *)node)->cteplanstate, sought)) return true;
    return planstate_tree_walker(node, plan_runs_node, sought);
}

static bool may_repeat_rows(PlanState *node, void *context) {
    switch (nodeTag(node)) {
    case T_BitmapHeapScanState:
    case T_IndexScanState:
    case T_SeqScanState: return false;
    case T_AppendState:
    case T_IncrementalSortState:
    case T_MergeAppendState:
    case T_SortState: return planstate_tree_walker(node, may_repeat_rows, context);
    default: return true;
    }
}

/* Whether a node comes to each row only once, and so can't notice a change of the row that it has just locked. */
static bool may_follow(const Search *search, PlanState *node, PlanState *change) {
    if (!search->followed || (*search->followed && *search->followed != node)) return false;
    return outerPlanState(change) == search->ahead && search->runs_once && IsA(node, LockRowsState) &&
           !may_repeat_rows(outerPlanState(node), NULL);
}

List *tops_of(PlanState *root) { return lappend(list_copy(root->state->es_auxmodifytables), root); }

/* A node that locks or changes rows skips those that its own statement has changed already. So if another node changes
 * the same table, the order of the two decides the result. That order stays if the change runs ahead too.
 */
static bool meets_other_change(const Search *search, PlanState *node) {
    PlanState *root = search->root;
    List *tables = tables_locked_by(node);
    if (!tables) return false;
    foreach_ptr(PlanState, other, tops_of(root)) {
        if (other == node || !IsA(other, ModifyTableState) || has_ended(other)) continue;
        foreach_oid(table, tables_locked_by(other)) {
            if (!list_member_oid(tables, table) || plan_runs_node(search->ahead, other)) continue;
            if (!may_follow(search, node, other)) return true;
            *search->followed = node;
        }
    }
    return false;
}

/* Whether writing a row may run code that calls currval(). A partition that is busy isn't waited for, and counts. */
static bool may_see_numbers(Oid oid, int events) {
    if (!ConditionalLockRelationOid(oid, AccessShareLock)) return true;
    Relation table = try_table_open(oid, NoLock);
    bool may_see = table && runs_users_code_for_rows(&(ResultRelInfo){.ri_TrigDesc = table->trigdesc}, events);
    const TupleConstr *constraints = table ? RelationGetDescr(table)->constr : NULL;
    for (int i = 0; constraints && i < constraints->num_check; i++)
        may_see |= contain_volatile_functions(stringToNode(constraints->check[i].ccbin));
    if (table) table_close(table, NoLock);
    UnlockRelationOid(oid, AccessShareLock);
    return may_see;
}

static bool node_has_effects(PlanState *node, Search *search) {
    if (IsA(node, CustomScanState) || expression_has_effects((Node *)expressions_of(node->plan), search)) return true;
    if (search->is_streamed && meets_other_change(search, node)) return true;
    if (!IsA(node, ModifyTableState)) return false;
    ModifyTableState *change = (ModifyTableState *)node;
    int events = events_of((ModifyTable *)node->plan);
    foreach_oid(table, search->draws_ahead ? tables_locked_by(node) : NIL) {
        if (may_see_numbers(table, events)) return true;
    }
    for (int i = 0; i < change->mt_nrels; i++) {
        if (runs_users_code_for_rows(&change->resultRelInfo[i], events)) return true;
    }
    return runs_users_code_for_rows(change->rootResultRelInfo, events);
}

static bool plan_has_effects(PlanState *node, Search *above);

Bitmapset *with_given_parameters(const Bitmapset *parameters, PlanState *node, const SubPlan *subquery) {
    Bitmapset *all = bms_copy(parameters);
    foreach_int(number, subquery ? subquery->parParam : NIL) all = bms_add_member(all, number);
    foreach_node(NestLoopParam, given, IsA(node, NestLoopState) ? ((NestLoop *)node->plan)->nestParams : NIL)
        all = bms_add_member(all, given->paramno);
    return all;
}

/* Whether a node that reads all before its first row may do so again later. A plain aggregate never keeps its result. */
static bool reads_again(PlanState *node, const Search *search) {
    if (IsA(node, AggState) && ((AggState *)node)->aggstrategy == AGG_PLAIN && !search->runs_once) return true;
    return bms_overlap(node->plan->extParam, search->varying);
}

static bool child_has_effects(PlanState *child, Search *above) {
    Search search = *above;
    SubPlan *subquery = subquery_of(above->parent, child);
    search.runs_once &= !subquery && (child == outerPlanState(above->parent) || IsA(above->parent, SubqueryScanState));
    if (search.is_inside) search.varying = with_given_parameters(search.varying, above->parent, subquery);
    /* Such a subquery runs once, and the plan waits for its end. */
    if (subquery && (subquery->setParam || subquery->useHashTable) && !subquery->parParam &&
        !bms_overlap(child->plan->extParam, search.varying))
        search.is_streamed = false;
    return plan_has_effects(child, &search);
}

static bool plan_has_effects(PlanState *node, Search *above) {
    check_stack_depth();
    if (has_ended(node)) return false;
    Search search = *above;
    search.parent = node;
    if (node == search.ahead) {
        search.is_inside = search.is_streamed = true;
        search.is_inserted = false;
        search.runs_once = true;
    }
    if (node_has_effects(node, &search)) return true;
    if (IsA(node, ModifyTableState)) search.is_inserted = ((ModifyTableState *)node)->operation == CMD_INSERT;
    if (reads_all_before_its_first_row(node) && !reads_again(node, &search)) search.is_streamed = false;
    /* The query of a WITH may hang on a node outside, but it runs when its scan does. */
    if (search.is_inside && IsA(node, CteScanState)) {
        PlanState *query = ((CteScanState *)node)->cteplanstate;
        Search within = search;
        within.runs_once = bms_is_empty(query->plan->extParam);
        if (plan_has_effects(query, &within)) return true;
    }
    return planstate_tree_walker(node, child_has_effects, &search);
}

bool run_ahead_is_harmless(PlanState *root, PlanState *node) {
    scratch_begin();
    bool is_harmless = !plan_has_effects(root, &(Search){.root = root, .ahead = node});
    scratch_end();
    return is_harmless;
}

PlanState *run_ahead_follows(PlanState *root, PlanState *node) {
    PlanState *followed = NULL;
    scratch_begin();
    bool has_others = plan_has_effects(root, &(Search){root, node, .followed = &followed});
    scratch_end();
    return has_others ? NULL : followed;
}

bool run_ahead_only_draws_numbers(PlanState *root, PlanState *node) {
    scratch_begin();
    bool has_others = plan_has_effects(root, &(Search){root, node, .draws_ahead = true});
    scratch_end();
    return !has_others;
}
