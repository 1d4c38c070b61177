/* Describes indexes and tables from their births and the catalog, and remembers these shapes. */

#include "layouts.h"

#include "index_drift.h"
#include "owner_rights.h"

#include "access/genam.h"
#include "catalog/index.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "optimizer/optimizer.h"
#include "storage/proc.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef struct {
    Oid relation;
    uint64 generation;
    void *shape;
} Known;

static Birth (*read_birth)(Relation);
static bool (*settle_claims)(void);

static MemoryContext memory;
static HTAB *known_shapes;

/* A change of any relation or function outdates all shapes. The end of the transaction frees them. */
static uint64 generation;

void shapes_outdate(void) { generation++; }

static void on_invalidation(Datum argument, Oid relation) { shapes_outdate(); }

static void on_function_change(Datum argument, int cache, uint32 hash) { shapes_outdate(); }

void shapes_init(Birth (*read)(Relation), bool (*settle)(void)) {
    read_birth = read;
    settle_claims = settle;
    memory = AllocSetContextCreate(TopMemoryContext, "OuroDB shapes", ALLOCSET_DEFAULT_SIZES);
    CacheRegisterRelcacheCallback(on_invalidation, 0);
    CacheRegisterSyscacheCallback(PROCOID, on_function_change, 0);
}

void shapes_end(void) {
    if (generation == 0) return;
    MemoryContextReset(memory);
    known_shapes = NULL;
    generation = 0;
}

static void describe_column(Relation index, KeyColumn *column, int position, ColumnForm form) {
    column->form = form.form;
    column->type = index->rd_opcintype[position];
    column->collation = index->rd_indcollation[position];
    column->is_descending = index->rd_indoption[position] & INDOPTION_DESC;
    column->has_nulls_first = index->rd_indoption[position] & INDOPTION_NULLS_FIRST;
    column->index = RelationGetRelid(index);
    if (form.form == FORM_HASH && form_has_its_function(form)) fmgr_info(form.hash_function, &column->hash);
}

static Bitmapset *inputs_of(const IndexInfo *info) {
    Bitmapset *inputs = NULL;
    for (int i = 0; i < info->ii_NumIndexKeyAttrs; i++) {
        AttrNumber attribute = info->ii_IndexAttrNumbers[i];
        if (attribute != InvalidAttrNumber)
            inputs = bms_add_member(inputs, attribute - FirstLowInvalidHeapAttributeNumber);
    }
    pull_varattnos((Node *)info->ii_Expressions, 1, &inputs);
    pull_varattnos((Node *)info->ii_Predicate, 1, &inputs);
    return inputs;
}

/* After an error, the abort restores the user and the settings. */
IndexInfo *index_info_of(Relation index) {
    Oid caller;
    int restrictions;
    GetUserIdAndSecContext(&caller, &restrictions);
    SetUserIdAndSecContext(index->rd_rel->relowner, restrictions | SECURITY_RESTRICTED_OPERATION);
    int level = NewGUCNestLevel();
    RestrictSearchPath();
    IndexInfo *info = BuildIndexInfo(index);
    AtEOXact_GUC(false, level);
    SetUserIdAndSecContext(caller, restrictions);
    return info;
}

static void *describe_index(Relation index) {
    Form_pg_index form = index->rd_index;
    IndexShape *shape = palloc0(offsetof(IndexShape, columns) + form->indnkeyatts * sizeof(KeyColumn));
    shape->index = RelationGetRelid(index);
    Birth birth = read_birth(index);
    if (birth.format == FORMAT_EMPTY) return shape;
    shape->owner = index->rd_rel->relowner;
    shape->schema = RelationGetNamespace(index);
    shape->is_btree = index->rd_amhandler == F_BTHANDLER;
    shape->info = index_info_of(index);
    shape->inputs = inputs_of(shape->info);
    shape->column_count = form->indnkeyatts;
    shape->is_strict = form->indisunique && form->indimmediate;
    for (int i = 0; i < shape->column_count; i++) {
        describe_column(index, &shape->columns[i], i, birth.columns[i]);
        shape->is_strict &= shape->columns[i].form >= FORM_EXACT;
    }
    shape->is_guarded = !shape->is_strict && (form->indisunique || form->indisexclusion);
    shape->holds_rows = shape->is_strict && form->indisprimary;
    shape->has_entries = !shape->holds_rows;
    shape->is_invalid = shape->has_entries && !form->indisvalid;
    shape->may_drift = index_may_drift(index);
    Relation table = RelationIdGetRelation(form->indrelid);
    shape->space = relation_space(shape->holds_rows ? table : index);
    read_birth(table); /* Refuses an unknown format. */
    RelationClose(table);
    return shape;
}

static void *describe_table(Relation table) {
    TableShape *shape = palloc0_object(TableShape);
    read_birth(table); /* Refuses an unknown format. */
    foreach_oid(oid, RelationGetIndexList(table)) {
        Relation index = index_open(oid, RowExclusiveLock);
        IndexShape *of_index = shape_of_index(index);
        if (of_index->holds_rows) shape->primary = of_index;
        if (of_index->has_entries && index->rd_index->indisready) shape->indexes = lappend(shape->indexes, of_index);
        shape->has_exclusion |= index->rd_index->indisexclusion;
        index_close(index, RowExclusiveLock);
    }
    return shape;
}

static void *shape_of(Relation relation, void *(*describe)(Relation)) {
    if (!known_shapes) {
        HASHCTL options = {.keysize = sizeof(Oid), .entrysize = sizeof(Known), .hcxt = memory};
        known_shapes = hash_create("OuroDB shapes", 16, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    }
    Known *known = hash_search(known_shapes, &relation->rd_id, HASH_FIND, NULL);
    if (known && known->generation == generation) return known->shape;
    Known fresh = {RelationGetRelid(relation), generation, NULL};
    MemoryContext caller = MemoryContextSwitchTo(memory);
    fresh.shape = describe(relation);
    MemoryContextSwitchTo(caller);
    *(Known *)hash_search(known_shapes, &relation->rd_id, HASH_ENTER, NULL) = fresh;
    return fresh.shape;
}

IndexShape *shape_of_index(Relation index) { return shape_of(index, describe_index); }

TableShape *shape_of_table(Relation table) { return shape_of(table, describe_table); }

static void prepare_expressions(IndexShape *shape) {
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    shape->executor = CreateExecutorState();
    MemoryContextSwitchTo(caller);
    shape->info->ii_ExpressionsState = NIL;
    shape->info->ii_PredicateState = ExecPrepareQual(shape->info->ii_Predicate, shape->executor);
}

static bool compute_values(IndexShape *shape, TupleTableSlot *slot, IndexValues *values) {
    IndexInfo *info = shape->info;
    if (!info->ii_Expressions && !info->ii_Predicate) {
        FormIndexDatum(info, slot, NULL, values->values, values->nulls);
        return true;
    }
    if (shape->executor_of != MyProc->vxid.lxid) prepare_expressions(shape);
    /* A function may lead back here, by a query or by settling claims. That call prepares a state of its own. */
    IndexInfo own = *info;
    EState *executor = shape->executor;
    shape->executor_of = InvalidLocalTransactionId;
    ExprContext *context = GetPerTupleExprContext(executor);
    context->ecxt_per_tuple_memory = CurrentMemoryContext;
    context->ecxt_scantuple = slot;
    bool is_indexed = ExecQual(own.ii_PredicateState, context);
    if (is_indexed) FormIndexDatum(&own, slot, executor, values->values, values->nulls);
    *info = own;
    shape->executor = executor;
    shape->executor_of = MyProc->vxid.lxid;
    return is_indexed;
}

bool shape_values(IndexShape *shape, TupleTableSlot *slot, IndexValues *values) {
    if (!shape->may_drift) return compute_values(shape, slot, values);
    /* A function may settle the claims, and these may need this very executor. */
    settle_claims();
    Caller caller = owner_enter(shape->owner, shape->schema);
    bool is_indexed = compute_values(shape, slot, values);
    owner_leave(caller);
    return is_indexed;
}

bool shape_constrains(const IndexShape *shape, const bool *nulls) {
    if (!shape->is_strict && !shape->is_guarded) return false;
    return shape->info->ii_NullsNotDistinct || !memchr(nulls, true, shape->column_count);
}
