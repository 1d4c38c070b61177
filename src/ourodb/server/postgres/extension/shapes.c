/* Chooses the form of each column of an index, which is a part of the stored format, and remembers shapes.
 *
 * A form must never change while its index exists, and must be the same on every machine. So no key depends on ICU or
 * the C library, or on a hash function that a user can add or alter later.
 */

#include "shapes.h"

#include "keys.h"
#include "ourodb.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_proc.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "storage/proc.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/pg_locale.h"

typedef struct {
    Oid relation;
    uint64 generation;
    void *shape;
} Known;

static MemoryContext memory;
static HTAB *known_shapes;

/* A change of any relation outdates all shapes. The end of the transaction frees them. */
static uint64 generation;

static void on_invalidation(Datum argument, Oid relation) { generation++; }

void shapes_init(void) {
    memory = AllocSetContextCreate(TopMemoryContext, "OuroDB shapes", ALLOCSET_DEFAULT_SIZES);
    CacheRegisterRelcacheCallback(on_invalidation, 0);
}

void shapes_end(void) {
    if (generation == 0) return;
    MemoryContextReset(memory);
    known_shapes = NULL;
    generation = 0;
}

bool index_is_stored(Relation index) {
    if (RelationGetRelid(index) < FirstNormalObjectId) return false;
    Relation table = RelationIdGetRelation(index->rd_index->indrelid);
    bool is_stored = table_is_stored(table);
    RelationClose(table);
    return is_stored;
}

bool index_is_searchable(Relation index) {
    return index->rd_amhandler == F_BTHANDLER || index->rd_amhandler == F_HASHHANDLER;
}

bool collation_is_built_in(Oid collation) {
    if (!OidIsValid(collation)) return true;
    pg_locale_t locale = pg_newlocale_from_collation(collation);
    return locale->provider == COLLPROVIDER_BUILTIN || (locale->collate_is_c && locale->ctype_is_c);
}

static bool sorts_by_bytes(Oid family, Oid collation) {
    return family == TEXT_PATTERN_BTREE_FAM_OID || family == BPCHAR_PATTERN_BTREE_FAM_OID ||
           collation_is_built_in(collation);
}

static Oid type_of_column(Relation index, const IndexInfo *info, int position) {
    AttrNumber attribute = info->ii_IndexAttrNumbers[position];
    if (attribute != InvalidAttrNumber) return getBaseType(get_atttype(index->rd_index->indrelid, attribute));
    int expression = 0;
    for (int i = 0; i < position; i++) expression += info->ii_IndexAttrNumbers[i] == InvalidAttrNumber;
    return getBaseType(exprType(list_nth(info->ii_Expressions, expression)));
}

/* The hash function that agrees with the column's operator, if it has a lasting one. */
static Oid hash_function_of(Relation index, const IndexInfo *info, int position) {
    Oid class_type = index->rd_opcintype[position];
    Oid type = type_of_column(index, info, position);
    if (class_type == RECORDOID) return InvalidOid;
    if (IsPolymorphicType(class_type) && class_type != ANYENUMOID && type >= FirstGenbkiObjectId) return InvalidOid;
    Oid equals = info->ii_ExclusionOps ? info->ii_ExclusionOps[position]
                                       : get_opfamily_member_for_cmptype(index->rd_opfamily[position], class_type,
                                                                         class_type, COMPARE_EQ);
    if (!OidIsValid(equals) || !op_hashjoinable(equals, type)) return InvalidOid;
    if (equals >= FirstNormalObjectId && !OidIsValid(getExtensionOfObject(OperatorRelationId, equals)))
        return InvalidOid;
    Oid function;
    return get_op_hash_functions(equals, &function, NULL) ? function : InvalidOid;
}

static void describe_column(Relation index, IndexShape *shape, int position) {
    KeyColumn *column = &shape->columns[position];
    Oid family = index->rd_opfamily[position];
    column->type = index->rd_opcintype[position];
    column->collation = index->rd_indcollation[position];
    column->is_descending = index->rd_indoption[position] & INDOPTION_DESC;
    column->has_nulls_first = index->rd_indoption[position] & INDOPTION_NULLS_FIRST;
    if (OidIsValid(column->collation) && !get_collation_isdeterministic(column->collation)) return;
    if (shape->is_btree && family < FirstGenbkiObjectId && OidIsValid(key_kind_of(column->type))) {
        bool is_ordered = column->type != ANYENUMOID && sorts_by_bytes(family, column->collation);
        column->form = is_ordered ? FORM_ORDERED : FORM_EXACT;
        return;
    }
    Oid function = hash_function_of(index, shape->info, position);
    if (!OidIsValid(function)) return;
    column->form = FORM_HASH;
    fmgr_info(function, &column->hash);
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

/* The index's expressions can't tell, because PostgreSQL has inlined functions there. */
static bool calls_user_function(Oid index) {
    ScanKeyData keys[2];
    ScanKeyInit(&keys[0], Anum_pg_depend_classid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(RelationRelationId));
    ScanKeyInit(&keys[1], Anum_pg_depend_objid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(index));
    Relation dependencies = table_open(DependRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(dependencies, DependDependerIndexId, true, NULL, lengthof(keys), keys);
    bool is_found = false;
    for (HeapTuple row; !is_found && (row = systable_getnext(scan));) {
        Form_pg_depend dependency = (Form_pg_depend)GETSTRUCT(row);
        if (dependency->refclassid != ProcedureRelationId && dependency->refclassid != OperatorRelationId) continue;
        is_found = !OidIsValid(getExtensionOfObject(dependency->refclassid, dependency->refobjid));
    }
    systable_endscan(scan);
    table_close(dependencies, AccessShareLock);
    return is_found;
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
    if (!index_is_searchable(index) && !form->indisexclusion) return shape;
    shape->is_btree = index->rd_amhandler == F_BTHANDLER;
    shape->info = index_info_of(index);
    shape->inputs = inputs_of(shape->info);
    shape->column_count = form->indnkeyatts;
    shape->is_strict = form->indisunique && form->indimmediate;
    for (int i = 0; i < shape->column_count; i++) {
        describe_column(index, shape, i);
        shape->is_strict &= shape->columns[i].form >= FORM_EXACT;
    }
    shape->is_guarded = !shape->is_strict && (form->indisunique || form->indisexclusion);
    shape->holds_rows = shape->is_strict && form->indisprimary;
    shape->has_entries = !shape->holds_rows;
    shape->is_invalid = shape->has_entries && !form->indisvalid;
    shape->may_drift = calls_user_function(shape->index);
    Relation table = RelationIdGetRelation(form->indrelid);
    shape->space = relation_space(shape->holds_rows ? table : index);
    RelationClose(table);
    return shape;
}

static void *describe_table(Relation table) {
    TableShape *shape = palloc0_object(TableShape);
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
    shape->executor_of = MyProc->vxid.lxid;
}

bool shape_values(IndexShape *shape, TupleTableSlot *slot, IndexValues *values) {
    IndexInfo *info = shape->info;
    if (!info->ii_Expressions && !info->ii_Predicate) {
        FormIndexDatum(info, slot, NULL, values->values, values->nulls);
        return true;
    }
    if (shape->executor_of != MyProc->vxid.lxid) prepare_expressions(shape);
    ExprContext *context = GetPerTupleExprContext(shape->executor);
    context->ecxt_per_tuple_memory = CurrentMemoryContext;
    context->ecxt_scantuple = slot;
    if (!ExecQual(info->ii_PredicateState, context)) return false;
    FormIndexDatum(info, slot, shape->executor, values->values, values->nulls);
    return true;
}

bool shape_constrains(const IndexShape *shape, const bool *nulls) {
    if (!shape->is_strict && !shape->is_guarded) return false;
    return shape->info->ii_NullsNotDistinct || !memchr(nulls, true, shape->column_count);
}
