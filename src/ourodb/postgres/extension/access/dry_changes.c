/* Takes the coming rows of a change through its expressions, as ModifyTable will, but writes nothing.
 *
 * The rows come from the real run's buffer. So the input doesn't run twice, and may draw numbers or change tables. The run
 * ends at a row whose course is in doubt: that row might wait for a lock, and must not hold those of later rows meanwhile.
 *
 * Constraints aren't checked, since a violation ends the statement. Policies are, and in the executor's order, lest a
 * function be called with a row that its caller must not see.
 */

#include "dry_changes.h"

#include "../base/relations.h"
#include "../transaction/ctids.h"
#include "../write/entries.h"
#include "changed_rows.h"
#include "join_buffers.h"
#include "lock_modes.h"
#include "row_buffers.h"
#include "run_ahead.h"
#include "upserts.h"

#include "access/tupconvert.h"
#include "catalog/pg_trigger.h"
#include "executor/execPartition.h"
#include "executor/executor.h"
#include "executor/nodeModifyTable.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "storage/proc.h"

/* A search through the subqueries of an expression. */
typedef struct {
    EState *state;
    PlanState *sought;
    bool (*runs)(PlanState *subquery, PlanState *sought);
} Subqueries;

typedef struct {
    ModifyTableState *node; /* The twin. */
    TargetForeseer finds_target;
    ProjectionInfo **projections;
    bool lacks_new_values;    /* A MERGE inserts nulls in place of volatile values. */
    bool locks_after_actions; /* A check or RETURNING may lock rows. */
    bool has_ended;
    TupleTableSlot *input; /* These two are of the row that is being computed. */
    bool is_present;
} DryChange;

static bool plan_has_node(PlanState *node, PlanState *sought) {
    check_stack_depth();
    return node == sought || planstate_tree_walker(node, plan_has_node, sought);
}

static bool runs_in_subqueries(Node *part, Subqueries *search) {
    if (!part) return false;
    PlanState *subquery = NULL;
    if (IsA(part, SubPlan)) subquery = list_nth(search->state->es_subplanstates, ((SubPlan *)part)->plan_id - 1);
    if (IsA(part, Param) && ((Param *)part)->paramkind == PARAM_EXEC) {
        SubPlanState *pending = search->state->es_param_exec_vals[((Param *)part)->paramid].execPlan;
        if (pending) subquery = pending->planstate;
    }
    return (subquery && search->runs(subquery, search->sought)) ||
           expression_tree_walker(part, runs_in_subqueries, search);
}

ModifyTableState *change_of_subquery(PlanState *root, PlanState *node) {
    foreach_ptr(PlanState, change, lappend(list_copy(root->state->es_auxmodifytables), root)) {
        Subqueries search = {root->state, node, plan_has_node};
        if (IsA(change, ModifyTableState) && runs_in_subqueries((Node *)expressions_of(change->plan), &search))
            return (ModifyTableState *)change;
    }
    return NULL;
}

bool change_may_run(ModifyTableState *change, PlanState *node) {
    Subqueries search = {change->ps.state, node, plan_runs_node};
    return runs_in_subqueries((Node *)expressions_of(change->ps.plan), &search);
}

bool change_wants_rows(PlanState *root, ModifyTableState *change) {
    bool is_news = upserts_want_outcomes(change);
    return subquery_buffer_start(root, &change->ps, outerPlanState(change)) || is_news;
}

static List *with_nulls(List *results, bool (*is_left_out)(Node *value)) {
    List *kept = NIL;
    foreach_node(TargetEntry, result, results) {
        Node *value = (Node *)result->expr;
        TargetEntry *copy = flatCopyTargetEntry(result);
        if (is_left_out(value))
            copy->expr = (Expr *)makeNullConst(exprType(value), exprTypmod(value), exprCollation(value));
        kept = lappend(kept, copy);
    }
    return kept;
}

static bool is_only_volatile(Node *value) {
    return contain_volatile_functions(value) && !contain_subplans(value) && !expression_returns_set(value);
}

List *without_volatile_values(List *results) { return with_nulls(results, is_only_volatile); }

static bool has_subquery_or_its_result(Node *part, void *context) {
    if (part && (IsA(part, SubPlan) || (IsA(part, Param) && ((Param *)part)->paramkind == PARAM_EXEC))) return true;
    return expression_tree_walker(part, has_subquery_or_its_result, context);
}

static bool lacks_subquery(Node *value) { return !has_subquery_or_its_result(value, NULL); }

void dry_change_prune(ModifyTable *plan) {
    plan->returningLists = list_copy(plan->returningLists);
    foreach_ptr(List, results, plan->returningLists)
        lfirst(list_nth_cell(plan->returningLists, foreach_current_index(results))) =
            with_nulls(results, lacks_subquery);
    if (plan->returningLists) plan->plan.targetlist = linitial(plan->returningLists);
    plan->mergeActionLists = copyObject(plan->mergeActionLists);
    foreach_ptr(List, actions, plan->mergeActionLists) {
        foreach_node(MergeAction, action, actions) {
            if (action->commandType == CMD_INSERT) action->targetList = without_volatile_values(action->targetList);
        }
    }
}

/* A row gets its ctid and its xmax only when it is written. */
static bool reads_row_header(Node *part, void *context) {
    if (part && IsA(part, Var))
        return ((Var *)part)->varattno < InvalidAttrNumber && ((Var *)part)->varattno != TableOidAttributeNumber;
    return expression_tree_walker(part, reads_row_header, context);
}

bool dry_change_is_repeatable(ModifyTableState *change) {
    ModifyTable pruned = *(ModifyTable *)change->ps.plan;
    dry_change_prune(&pruned);
    Node *expressions = (Node *)expressions_of(&pruned.plan);
    return !contain_volatile_functions(expressions) && !reads_row_header(expressions, NULL);
}

/* A trigger may change the row, and anything else. */
static bool may_compute(DryChange *change, ResultRelInfo *target, int events) {
    change->has_ended |= runs_users_code_for_rows(target, events);
    return !change->has_ended;
}

static void check_row(const DryChange *change, WCOKind kind, ResultRelInfo *target, TupleTableSlot *row) {
    ExecWithCheckOptions(kind, target, row, change->node->ps.state);
}

static bool generates_columns(const ResultRelInfo *target) {
    const TupleConstr *constraints = RelationGetDescr(target->ri_RelationDesc)->constr;
    return constraints && constraints->has_generated_stored;
}

static void complete_row(const DryChange *change, CmdType command, ResultRelInfo *target, TupleTableSlot *new) {
    if (generates_columns(target)) ExecComputeStoredGenerated(target, change->node->ps.state, new, command);
    new->tts_tableOid = RelationGetRelid(target->ri_RelationDesc);
    check_row(change, command == CMD_INSERT ? WCO_RLS_INSERT_CHECK : WCO_RLS_UPDATE_CHECK, target, new);
}

/* What follows the write. An insert has no old row, and a delete no new one. */
static void return_row(const DryChange *change, ResultRelInfo *target, TupleTableSlot *old, TupleTableSlot *new) {
    if (new) check_row(change, WCO_VIEW_CHECK, target, new);
    ProjectionInfo *returning = target->ri_projectReturning;
    if (!returning) return;
    ExprContext *context = returning->pi_exprContext;
    TupleTableSlot *nulls = ExecGetAllNullSlot(change->node->ps.state, target);
    context->ecxt_scantuple = new ? new : old;
    context->ecxt_outertuple = change->input;
    context->ecxt_oldtuple = old ? old : nulls;
    context->ecxt_newtuple = new ? new : nulls;
    returning->pi_state.flags &= ~(EEO_FLAG_OLD_IS_NULL | EEO_FLAG_NEW_IS_NULL);
    returning->pi_state.flags |= (old ? 0 : EEO_FLAG_OLD_IS_NULL) | (new ? 0 : EEO_FLAG_NEW_IS_NULL);
    ExecProject(returning);
}

/* DDL may hold the partition. The real run has to do that waiting, with its own timeout and with the earlier rows locked.
 * So the shortest timeout ends the dry run instead.
 */
static ResultRelInfo *find_partition(ModifyTableState *node, TupleTableSlot *row) {
    ResultRelInfo *volatile partition = NULL;
    int timeout_ms = LockTimeout;
    LockTimeout = 1;
    PG_TRY();
    {
        partition =
            ExecFindPartition(node, node->rootResultRelInfo, node->mt_partition_tuple_routing, row, node->ps.state);
        /* A timeout that has come together with the lock must not reach the real run. */
        CHECK_FOR_INTERRUPTS();
    }
    PG_FINALLY();
    {
        LockTimeout = timeout_ms;
    }
    PG_END_TRY();
    return partition;
}

/* Returns the table that gets a row of the statement's target, and puts the row into that table's form. */
static ResultRelInfo *route_row(ModifyTableState *node, TupleTableSlot **row) {
    EState *state = node->ps.state;
    ResultRelInfo *root = node->rootResultRelInfo;
    *row = ExecCopySlot(ExecGetTriggerNewSlot(state, root), *row);
    if (root->ri_RelationDesc->rd_rel->relkind != RELKIND_PARTITIONED_TABLE) return root;
    if (!node->mt_partition_tuple_routing) {
        MemoryContext caller = MemoryContextSwitchTo(state->es_query_cxt);
        node->mt_partition_tuple_routing = ExecSetupPartitionTupleRouting(state, root->ri_RelationDesc);
        MemoryContextSwitchTo(caller);
    }
    ResultRelInfo *partition = find_partition(node, *row);
    TupleConversionMap *map = ExecGetRootToChildMap(partition, state);
    if (map) *row = execute_attr_map_slot(map->attrMap, *row, partition->ri_PartitionTupleSlot);
    return partition;
}

/* Returns a copy of a partition's row in the form of the table that it moves to. */
static TupleTableSlot *moved_row(ModifyTableState *node, ResultRelInfo *from, ResultRelInfo *to, TupleTableSlot *row) {
    TupleDesc columns = RelationGetDescr(to->ri_RelationDesc);
    AttrMap *map = build_attrmap_by_name(RelationGetDescr(from->ri_RelationDesc), columns, false);
    TupleTableSlot *moved = MakeSingleTupleTableSlot(CreateTupleDescCopy(columns), &TTSOpsVirtual);
    moved->tts_tableOid = row->tts_tableOid;
    return execute_attr_map_slot(map, row, moved);
}

static void delete_row(DryChange *change, ResultRelInfo *target, Row row, TupleTableSlot *old) {
    if (change->finds_target(row, LockTupleExclusive, change->is_present)) return_row(change, target, old, NULL);
}

static void move_row(DryChange *change, ResultRelInfo *from, Row row, TupleTableSlot *old, TupleTableSlot *new) {
    if (!may_compute(change, from, TRIGGER_TYPE_DELETE) ||
        !change->finds_target(row, LockTupleExclusive, change->is_present))
        return;
    new = moved_row(change->node, from, change->node->rootResultRelInfo, new);
    ResultRelInfo *to = route_row(change->node, &new);
    if (!may_compute(change, to, TRIGGER_TYPE_INSERT)) return;
    if (generates_columns(to)) ExecComputeStoredGenerated(to, change->node->ps.state, new, CMD_INSERT);
    new->tts_tableOid = RelationGetRelid(to->ri_RelationDesc);
    check_row(change, WCO_RLS_UPDATE_CHECK, to, new);
    return_row(change, to, moved_row(change->node, from, to, old), new);
}

static void update_row(DryChange *change, ResultRelInfo *target, Row row, TupleTableSlot *old, TupleTableSlot *new) {
    Relation table = target->ri_RelationDesc;
    if (table->rd_rel->relispartition && !ExecPartitionCheck(target, new, change->node->ps.state, false)) {
        move_row(change, target, row, old, new);
        return;
    }
    complete_row(change, CMD_UPDATE, target, new);
    bool changes_keys = columns_differ(RelationGetIndexAttrBitmap(table, INDEX_ATTR_BITMAP_KEY), old, new);
    if (change->finds_target(row, changes_keys ? LockTupleExclusive : LockTupleNoKeyExclusive, change->is_present))
        return_row(change, target, old, new);
}

static ExprContext *context_with(const DryChange *change, TupleTableSlot *old, TupleTableSlot *source) {
    ExprContext *context = change->node->ps.ps_ExprContext;
    context->ecxt_scantuple = old;
    context->ecxt_innertuple = source;
    context->ecxt_outertuple = NULL;
    return context;
}

static void update_conflict(DryChange *change, ResultRelInfo *target, Row row, TupleTableSlot *excluded) {
    change->has_ended =
        row.value.length == 0 || !change->finds_target(row, LockTupleNoKeyExclusive, change->is_present);
    if (!may_compute(change, target, TRIGGER_TYPE_UPDATE)) return;
    TupleTableSlot *old = row_slot(target->ri_RelationDesc, row.value);
    if (!ExecQual(target->ri_onConflict->oc_WhereClause, context_with(change, old, excluded))) return;
    check_row(change, WCO_RLS_CONFLICT_CHECK, target, old);
    TupleTableSlot *new = ExecProject(target->ri_onConflict->oc_ProjInfo);
    complete_row(change, CMD_UPDATE, target, new);
    return_row(change, target, old, new);
}

static void insert_row(DryChange *change, TupleTableSlot *new, UpsertOutcome outcome) {
    if (!may_compute(change, change->node->rootResultRelInfo, TRIGGER_TYPE_INSERT)) return;
    ResultRelInfo *target = route_row(change->node, &new);
    if (!may_compute(change, target, TRIGGER_TYPE_INSERT)) return;
    complete_row(change, CMD_INSERT, target, new);
    if (!outcome.has_conflict) return_row(change, target, NULL, new);
    else if (target->ri_onConflict) update_conflict(change, target, changed_row_conflict(change->node, outcome), new);
}

/* Returns the first action whose condition holds for the rows in the node's context. NULL: nothing is to be done. */
static MergeActionState *choose_action(ModifyTableState *node, List *actions) {
    foreach_node(MergeActionState, action, actions) {
        if (!ExecQual(action->mas_whenqual, node->ps.ps_ExprContext)) continue;
        node->mt_merge_action = action;
        return action->mas_action->commandType == CMD_NOTHING ? NULL : action;
    }
    return NULL;
}

static void merge_unmatched(DryChange *change) {
    ModifyTableState *node = change->node;
    context_with(change, NULL, change->input);
    MergeActionState *action =
        choose_action(node, node->resultRelInfo->ri_MergeActions[MERGE_WHEN_NOT_MATCHED_BY_TARGET]);
    TupleTableSlot *new = action ? ExecProject(action->mas_proj) : NULL;
    if (!new) return;
    if (change->lacks_new_values) change->has_ended = change->locks_after_actions;
    else insert_row(change, new, (UpsertOutcome){.has_conflict = false});
}

/* The executor computes an action with the version that was read, whatever has become of the row. */
static void merge_matched(DryChange *change, ResultRelInfo *target, Row row, TupleTableSlot *old) {
    bool has_source = ExecQual(target->ri_MergeJoinCondition, context_with(change, old, change->input));
    MergeMatchKind kind = has_source ? MERGE_WHEN_MATCHED : MERGE_WHEN_NOT_MATCHED_BY_SOURCE;
    MergeActionState *action = choose_action(change->node, target->ri_MergeActions[kind]);
    if (!action) return;
    bool deletes = action->mas_action->commandType == CMD_DELETE;
    if (!may_compute(change, target, deletes ? TRIGGER_TYPE_DELETE : TRIGGER_TYPE_UPDATE)) return;
    check_row(change, deletes ? WCO_RLS_MERGE_DELETE_CHECK : WCO_RLS_MERGE_UPDATE_CHECK, target, old);
    if (deletes) delete_row(change, target, row, old);
    else update_row(change, target, row, old, ExecProject(action->mas_proj));
}

static void change_row(DryChange *change) {
    ModifyTableState *node = change->node;
    ResultRelInfo *target = lock_modes_target(node, change->input);
    bool is_unmatched = !target || slot_attisnull(change->input, target->ri_RowIdAttNo);
    if (is_unmatched) {
        if (node->operation == CMD_MERGE) merge_unmatched(change);
        return;
    }
    /* Only a stored row can be known again when a join finds it twice. */
    change->has_ended = !table_is_stored(target->ri_RelationDesc);
    if (change->has_ended) return;
    bool is_null;
    Datum ctid = ExecGetJunkAttribute(change->input, target->ri_RowIdAttNo, &is_null);
    Row row = ctid_row(target->ri_RelationDesc, DatumGetItemPointer(ctid));
    TupleTableSlot *old = row_slot(target->ri_RelationDesc, row.value);
    if (node->operation == CMD_MERGE) merge_matched(change, target, row, old);
    if (node->operation == CMD_DELETE && may_compute(change, target, TRIGGER_TYPE_DELETE))
        delete_row(change, target, row, old);
    if (node->operation == CMD_UPDATE && may_compute(change, target, TRIGGER_TYPE_UPDATE))
        update_row(change, target, row, old,
                   lock_modes_updated_row(node, target, change->input, old, &change->projections));
}

void dry_change_run(ModifyTableState *real, ModifyTableState *twin, TargetForeseer finds_target) {
    ModifyTable *plan = (ModifyTable *)real->ps.plan;
    bool checks_lock = expression_may_lock(real->ps.state, (Node *)plan->withCheckOptionLists);
    DryChange change = {twin, finds_target,
                        .lacks_new_values = contain_volatile_functions((Node *)plan->mergeActionLists),
                        checks_lock || expression_may_lock(real->ps.state, (Node *)plan->returningLists)};
    /* With a buffer of its own, the twin's subqueries fetch their rows in batches. */
    RowBuffer *rows = row_buffer_copy(outerPlanState(twin), real->mt_epqstate.origslot, outerPlanState(real));
    while (!row_buffer_is_empty(rows) && !change.has_ended) {
        CHECK_FOR_INTERRUPTS();
        ResetPerTupleExprContext(twin->ps.state);
        if (twin->ps.ps_ExprContext) ResetExprContext(twin->ps.ps_ExprContext);
        UpsertOutcome outcome = rows->outcomes ? rows->outcomes[rows->position] : (UpsertOutcome){0};
        /* A check comes before the write. If its row is written already, a join has found that row twice. */
        change.is_present = rows->position == 0 && !checks_lock;
        if (plan->onConflictAction != ONCONFLICT_NONE && !outcome.is_known) return;
        change.input = row_buffer_take(rows);
        scratch_begin();
        if (twin->operation == CMD_INSERT) insert_row(&change, change.input, outcome);
        else change_row(&change);
        scratch_end();
    }
}
