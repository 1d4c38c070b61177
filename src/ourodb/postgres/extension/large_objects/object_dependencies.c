/* Adds the rows of stored large objects to a query of pg_shdepend.
 *
 * Scripts look there for what a role owns, in all databases. The store has these rows as entries under each role
 * (object_keys.h). But PostgreSQL's own code must not find them, or DROP OWNED would look for the objects in the heap. So
 * the heap's functions stay as they are, and the planner appends a custom scan of the entries to that of the catalog.
 */

#include "postgres.h"

#include "object_dependencies.h"

#include "../base/errors.h"
#include "../format/rows.h"
#include "../transaction/transaction.h"
#include "object_keys.h"

#include "access/heapam.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/extensible.h"
#include "nodes/makefuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "optimizer/pathnode.h"
#include "optimizer/paths.h"
#include "optimizer/plancat.h"
#include "optimizer/prep.h"
#include "optimizer/restrictinfo.h"
#include "parser/parsetree.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define SCAN_NAME "Large Objects"

/* The columns whose equalities narrow the scan. It still tests all conditions. */
enum { OF_CLASS, OF_DATABASE, OF_ROLE, SEARCHED_COUNT };
static const AttrNumber SEARCHED[] = {Anum_pg_shdepend_classid, Anum_pg_shdepend_dbid, Anum_pg_shdepend_refobjid};

typedef struct {
    CustomScanState base;
    List *wanted; /* The ExprState for each searched column, or NULL. */
    MemoryContext pass_memory;
    MemoryContext batch_memory;
    bool has_begun;
    ReadView view;
    List *databases; /* Those whose entries are still to be shown, and the Span that is left of each. */
    List *spans;
    Pair *batch;
    int count;
    int position;
} EntryScan;

static set_rel_pathlist_hook_type next_paths;
static get_relation_info_hook_type next_relation_info;

/* Returns the expression that a column has to equal throughout one pass, or NULL. */
static Node *value_required(const RelOptInfo *relation, AttrNumber column) {
    foreach_node(RestrictInfo, condition, relation->baserestrictinfo) {
        OpExpr *test = (OpExpr *)condition->clause;
        if (!IsA(test, OpExpr) || get_opcode(test->opno) != F_OIDEQ) continue;
        for (int side = 0; side < 2; side++) {
            Var *own = list_nth(test->args, side);
            Node *value = list_nth(test->args, 1 - side);
            if (IsA(own, Var) && own->varno == (int)relation->relid && own->varattno == column &&
                !contain_var_clause(value) && !contain_volatile_functions(value) && !contain_subplans(value))
                return value;
        }
    }
    return NULL;
}

/* Lists the spans to read. No entry has a null or the OID 0 in a searched column. */
static void begin_pass(EntryScan *scan) {
    Oid wanted[SEARCHED_COUNT] = {LargeObjectRelationId};
    for (int i = 0; i < SEARCHED_COUNT; i++) {
        ExprState *value = list_nth(scan->wanted, i);
        if (!value) continue;
        bool is_null;
        Datum oid = ExecEvalExprSwitchContext(value, scan->base.ss.ps.ps_ExprContext, &is_null);
        if (is_null || !OidIsValid(wanted[i] = DatumGetObjectId(oid))) return;
    }
    if (wanted[OF_CLASS] != LargeObjectRelationId) return;
    MemoryContext caller = MemoryContextSwitchTo(scan->pass_memory);
    Snapshot snapshot = scan->base.ss.ps.state->es_snapshot;
    scan->view = view_of(snapshot);
    Relation catalog = table_open(DatabaseRelationId, AccessShareLock);
    TableScanDesc databases = table_beginscan(catalog, snapshot, 0, NULL);
    for (HeapTuple row; (row = heap_getnext(databases, ForwardScanDirection));) {
        Oid database = ((Form_pg_database)GETSTRUCT(row))->oid;
        if (OidIsValid(wanted[OF_DATABASE]) && database != wanted[OF_DATABASE]) continue;
        Span *span = palloc_object(Span);
        *span =
            span_under(OidIsValid(wanted[OF_ROLE]) ? object_key_in(database, SharedDependRelationId, wanted[OF_ROLE])
                                                   : space_of(database, SharedDependRelationId));
        scan->databases = lappend_oid(scan->databases, database);
        scan->spans = lappend(scan->spans, span);
    }
    table_endscan(databases);
    table_close(catalog, AccessShareLock);
    MemoryContextSwitchTo(caller);
}

/* Replaces the batch by the next, which may be empty. False: the spans are finished. */
static bool fetch(EntryScan *scan) {
    CHECK_FOR_INTERRUPTS();
    while (scan->spans && span_is_empty(*(Span *)llast(scan->spans))) {
        scan->spans = list_delete_last(scan->spans);
        scan->databases = list_delete_last(scan->databases);
    }
    if (!scan->spans) return false;
    MemoryContextReset(scan->batch_memory);
    MemoryContext caller = MemoryContextSwitchTo(scan->batch_memory);
    Span *rest = llast(scan->spans);
    scan->position = 0;
    scan->count = transaction_scan(scan->view, rest, false, BATCH_KEYS_MAX, &scan->batch);
    *rest = span_copy(scan->pass_memory, *rest);
    MemoryContextSwitchTo(caller);
    return true;
}

/* The migration deletes an object's old rows only after it has stored the entries. Until then the heap shows them. */
static bool is_in_heap(const ScanState *node, Oid database, Oid object, Oid role) {
    ScanKeyData keys[3];
    ScanKeyInit(&keys[0], Anum_pg_shdepend_dbid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(database));
    ScanKeyInit(&keys[1], Anum_pg_shdepend_classid, BTEqualStrategyNumber, F_OIDEQ,
                ObjectIdGetDatum(LargeObjectRelationId));
    ScanKeyInit(&keys[2], Anum_pg_shdepend_objid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object));
    SysScanDesc scan = systable_beginscan(node->ss_currentRelation, SharedDependDependerIndexId, true,
                                          node->ps.state->es_snapshot, lengthof(keys), keys);
    bool is_found = false;
    for (HeapTuple row; !is_found && (row = systable_getnext(scan));)
        is_found = ((Form_pg_shdepend)GETSTRUCT(row))->refobjid == role;
    systable_endscan(scan);
    return is_found;
}

static TupleTableSlot *next_entry(ScanState *node) {
    EntryScan *scan = (EntryScan *)node;
    if (!scan->has_begun) begin_pass(scan);
    scan->has_begun = true;
    while (scan->position < scan->count || fetch(scan)) {
        if (scan->position == scan->count) continue;
        Pair entry = scan->batch[scan->position++];
        Oid database = llast_oid(scan->databases), role = object_key_first(entry.key),
            object = object_key_second(entry.key);
        if (is_in_heap(node, database, object, role)) continue;
        Datum values[Natts_pg_shdepend] = {ObjectIdGetDatum(database),         ObjectIdGetDatum(LargeObjectRelationId),
                                           ObjectIdGetDatum(object),           Int32GetDatum(0),
                                           ObjectIdGetDatum(AuthIdRelationId), ObjectIdGetDatum(role),
                                           CharGetDatum(*entry.value.data)};
        HeapTuple row =
            heap_form_tuple(RelationGetDescr(node->ss_currentRelation), values, (bool[Natts_pg_shdepend]){false});
        row->t_data->t_choice.t_heap = (HeapTupleFields){.t_xmin = FrozenTransactionId};
        row->t_tableOid = SharedDependRelationId;
        /* No heap has this page, so a fetch by the ctid can't find another row. */
        ItemPointerSet(&row->t_self, MaxBlockNumber, FirstOffsetNumber);
        return ExecStoreHeapTuple(row, node->ss_ScanTupleSlot, true);
    }
    return ExecClearTuple(node->ss_ScanTupleSlot);
}

static bool accept_row(ScanState *node, TupleTableSlot *slot) { return true; }

static TupleTableSlot *next_row(CustomScanState *node) { return ExecScan(&node->ss, next_entry, accept_row); }

static void begin_scan(CustomScanState *node, EState *state, int flags) {
    EntryScan *scan = (EntryScan *)node;
    scan->wanted = ExecInitExprList(((CustomScan *)node->ss.ps.plan)->custom_exprs, &node->ss.ps);
    scan->pass_memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB entries", ALLOCSET_SMALL_SIZES);
    scan->batch_memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB batch", ALLOCSET_DEFAULT_SIZES);
}

static void rescan(CustomScanState *node) {
    EntryScan *scan = (EntryScan *)node;
    MemoryContextReset(scan->pass_memory);
    scan->has_begun = false;
    scan->databases = scan->spans = NIL;
    scan->count = scan->position = 0;
    ExecScanReScan(&node->ss);
}

/* The scan has only memory, which goes with the executor's. */
static void end_scan(CustomScanState *node) {}

static Node *create_state(CustomScan *plan) {
    static const CustomExecMethods METHODS = {.CustomName = SCAN_NAME,
                                              .BeginCustomScan = begin_scan,
                                              .ExecCustomScan = next_row,
                                              .EndCustomScan = end_scan,
                                              .ReScanCustomScan = rescan};
    CustomScanState *node = (CustomScanState *)newNode(sizeof(EntryScan), T_CustomScanState);
    node->methods = &METHODS;
    node->slotOps = &TTSOpsHeapTuple;
    return (Node *)node;
}

static const CustomScanMethods SCAN_METHODS = {.CustomName = SCAN_NAME, .CreateCustomScanState = create_state};

static Plan *create_plan(PlannerInfo *root, RelOptInfo *relation, CustomPath *path, List *targets, List *conditions,
                         List *children) {
    CustomScan *plan = makeNode(CustomScan);
    plan->scan.plan.targetlist = targets;
    plan->scan.plan.qual = extract_actual_clauses(conditions, false);
    plan->scan.scanrelid = relation->relid;
    for (int i = 0; i < SEARCHED_COUNT; i++)
        plan->custom_exprs = lappend(plan->custom_exprs, copyObject(value_required(relation, SEARCHED[i])));
    plan->methods = &SCAN_METHODS;
    return &plan->scan.plan;
}

/* The entries follow from their objects, so a statement can neither change nor lock them here. */
static bool may_want_entries(PlannerInfo *root, RelOptInfo *relation, const RangeTblEntry *table) {
    if (table->rtekind != RTE_RELATION || table->relid != SharedDependRelationId || !IsUnderPostmaster) return false;
    const PlanRowMark *mark = get_plan_rowmark(root->rowMarks, relation->relid);
    if ((int)relation->relid == root->parse->resultRelation || (mark && mark->strength != LCS_NONE)) return false;
    const Const *class = (Const *)value_required(relation, Anum_pg_shdepend_classid);
    bool has_other_class = class && IsA(class, Const) && DatumGetObjectId(class->constvalue) != LargeObjectRelationId;
    if (has_other_class || IS_DUMMY_REL(relation)) return false;
    if (table->tablesample) refuse("TABLESAMPLE of pg_shdepend", "Use WHERE random() < a fraction.");
    return true;
}

/* Only one path is left, which a join doesn't repeat for each row: every pass would ask the store again. */
static void on_paths(PlannerInfo *root, RelOptInfo *relation, Index index, RangeTblEntry *table) {
    static const CustomPathMethods METHODS = {.CustomName = SCAN_NAME, .PlanCustomPath = create_plan};
    if (next_paths) next_paths(root, relation, index, table);
    if (!may_want_entries(root, relation, table)) return;
    Relids outer = relation->lateral_relids;
    Path *local = get_cheapest_path_for_pathkeys(relation->pathlist, NIL, outer, TOTAL_COST, false);
    CustomPath *stored = makeNode(CustomPath);
    stored->path = (Path){.type = T_CustomPath,
                          .pathtype = T_CustomScan,
                          .parent = relation,
                          .pathtarget = relation->reltarget,
                          .param_info = local->param_info,
                          .rows = local->rows,
                          .startup_cost = random_page_cost,
                          .total_cost = random_page_cost + local->total_cost};
    stored->methods = &METHODS;
    relation->consider_parallel = false;
    relation->partial_pathlist = NIL;
    relation->pathlist =
        list_make1(create_append_path(root, relation, list_make2(local, stored), NIL, NIL, outer, 0, false, -1));
}

/* If a statement joins the catalog to a row that another transaction has updated, it tests the join again, and would fetch
 * the catalog's row by its ctid. An entry has none. So the plan carries a copy of the row, as it does for a function's.
 */
static void on_relation_info(PlannerInfo *root, Oid oid, bool is_parent, RelOptInfo *relation) {
    if (next_relation_info) next_relation_info(root, oid, is_parent, relation);
    PlanRowMark *mark = oid == SharedDependRelationId ? get_plan_rowmark(root->rowMarks, relation->relid) : NULL;
    if (!mark || mark->markType != ROW_MARK_REFERENCE) return;
    char *name = psprintf("ctid%u", mark->rowmarkId);
    foreach_node(TargetEntry, column, root->processed_tlist) {
        if (!column->resjunk || !column->resname || strcmp(column->resname, name) != 0) continue;
        column->expr = (Expr *)makeWholeRowVar(planner_rt_fetch(mark->rti, root), mark->rti, 0, false);
        column->resname = psprintf("wholerow%u", mark->rowmarkId);
        mark->markType = ROW_MARK_COPY;
        mark->allMarkTypes = 1 << ROW_MARK_COPY;
    }
}

void object_dependencies_init(void) {
    RegisterCustomScanMethods(&SCAN_METHODS);
    next_paths = set_rel_pathlist_hook;
    set_rel_pathlist_hook = on_paths;
    next_relation_info = get_relation_info_hook;
    get_relation_info_hook = on_relation_info;
}
