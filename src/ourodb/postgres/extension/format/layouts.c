/* Describes indexes and tables from their descriptors and the catalog, and remembers these layouts. */

#include "layouts.h"

#include "../base/relations.h"
#include "borrowed_terms.h"
#include "boxes.h"
#include "index_drift.h"
#include "owner_rights.h"
#include "vector_codes.h"
#include "weights.h"

#include "access/genam.h"
#include "access/gin_private.h"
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
    void *layout;
} Known;

static SpaceDescriptor (*read_descriptor)(Relation);

static MemoryContext memory;
static HTAB *known_layouts;
static HTAB *known_uses;

/* A change of any relation or function outdates all layouts. The end of the transaction frees them. */
static uint64 generation;

void layouts_outdate(void) { generation++; }

static void on_invalidation(Datum argument, Oid relation) { layouts_outdate(); }

static void on_function_change(Datum argument, int cache, uint32 hash) { layouts_outdate(); }

void layouts_init(SpaceDescriptor (*read)(Relation)) {
    read_descriptor = read;
    memory = AllocSetContextCreate(TopMemoryContext, "OuroDB layouts", ALLOCSET_DEFAULT_SIZES);
    CacheRegisterRelcacheCallback(on_invalidation, 0);
    CacheRegisterSyscacheCallback(PROCOID, on_function_change, 0);
}

void layouts_end(void) {
    if (generation == 0) return;
    MemoryContextReset(memory);
    known_layouts = known_uses = NULL;
    generation = 0;
}

static bool has_other_weights(Relation index, int position, ColumnForm form) {
    return form.form == FORM_WEIGHED && form.fingerprint != weights_fingerprint(form_collation(form, index, position));
}

/* The encoded values of a key take about 4 kB at most. This is a stored format. */
static int cut_bytes_in(Relation index) { return 4096 / index->rd_index->indnkeyatts; }

static void describe_column(Relation index, KeyColumn *column, int position, ColumnForm form) {
    column->is_beside = form.form == FORM_BESIDE;
    column->form = column->is_beside ? FORM_EXACT : form.form;
    column->encoding = form.encoding;
    column->cut_bytes = cut_bytes_in(index);
    column->type = index->rd_opcintype[position];
    column->collation = form_collation(form, index, position);
    bool has_labels = index->rd_amhandler == F_BTHANDLER && column->type == ANYENUMOID && form.form == FORM_EXACT;
    column->has_order = column->form >= FORM_ORDERED || has_labels;
    column->has_runs =
        column->has_order && (form.form == FORM_WEIGHED || has_labels || encoding_first(form.encoding) > ENCODE_INET);
    column->has_inequalities = index->rd_amhandler == F_BTHANDLER ||
                               (index->rd_amhandler == F_BRINHANDLER && brin_column_is_minmax(index, position));
    column->is_descending = index->rd_indoption[position] & INDOPTION_DESC;
    column->has_nulls_first = index->rd_indoption[position] & INDOPTION_NULLS_FIRST;
    column->index = RelationGetRelid(index);
    if (form.form == FORM_HASH && form_has_its_function(form)) fmgr_info(form.hash_function, &column->hash);
}

static void describe_weights(Relation index, IndexLayout *layout, int position, ColumnForm form) {
    KeyColumn *column = &layout->columns[position];
    column->has_other_weights = has_other_weights(index, position, form);
    layout->has_other_weights |= column->has_other_weights;
    layout->may_lapse |= weights_are_of_machine(column->collation);
}

/* A layout outlasts the index's entry in PostgreSQL's cache, where the options of its classes lie. */
static void describe_classes(Relation index, IndexLayout *layout) {
    GinState *gin = layout->gin = palloc_object(GinState);
    initGinState(gin, index);
    layout->has_stamps = layout->info->ii_Expressions && index_is_built_in(index);
    FmgrInfo *called[] = {gin->extractValueFn, gin->extractQueryFn, gin->consistentFn, gin->triConsistentFn};
    for (int i = 0; i < layout->column_count; i++) {
        layout->columns[i].type = type_of_terms(index, i);
        layout->columns[i].collation = gin->supportCollation[i];
        for (size_t j = 0; j < lengthof(called); j++) called[j][i].fn_expr = copyObjectImpl(called[j][i].fn_expr);
    }
}

static void describe_borrowed_classes(Relation index, IndexLayout *layout, const SpaceDescriptor *descriptor) {
    layout->gin = palloc0_object(GinState);
    layout->borrowed = palloc_array(BorrowedClass, layout->column_count);
    layout->has_stamps = layout->info->ii_Expressions && index_is_built_in(index);
    for (int i = 0; i < layout->column_count; i++) {
        layout->borrowed[i] = borrowed_class_of(index, i, descriptor->columns[i].fingerprint, layout->gin);
        layout->columns[i].type = layout->borrowed[i].term_type;
    }
}

static void describe_boxes(Relation index, IndexLayout *layout, const SpaceDescriptor *descriptor) {
    layout->boxes = box_column_of(index, descriptor);
    layout->payload_bytes = box_bytes(layout->boxes);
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

static IndexLayout *describe_order_entries(Relation index, const IndexLayout *of_keys,
                                           const SpaceDescriptor *descriptor) {
    Size bytes = offsetof(IndexLayout, columns) + of_keys->column_count * sizeof(KeyColumn);
    IndexLayout *layout = memcpy(palloc(bytes), of_keys, bytes);
    layout->is_order = layout->has_entries = true;
    layout->orders_rows = of_keys->holds_rows;
    layout->is_spread = descriptor->is_spread;
    layout->holds_rows = layout->is_strict = layout->is_guarded = false;
    layout->is_invalid = !index->rd_index->indisvalid;
    layout->space = relation_space(index);
    /* It keeps the state of its expressions there. */
    layout->info = index_info_of(index);
    for (int i = 0; i < layout->column_count; i++) {
        ColumnForm form = descriptor->columns[i];
        if (form.form != FORM_BESIDE) continue;
        form.form = FORM_WEIGHED;
        describe_column(index, &layout->columns[i], i, form);
        describe_weights(index, layout, i, form);
    }
    return layout;
}

/* A failed REINDEX CONCURRENTLY leaves an invalid index of FORMAT_ROWS, and the user may then drop the primary key. */
static bool has_columns_of_primary_key(Relation index) {
    Relation table = RelationIdGetRelation(index->rd_index->indrelid);
    HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(RelationGetPrimaryKeyIndex(table, false)));
    RelationClose(table);
    Form_pg_index own = index->rd_index, primary = row ? (Form_pg_index)GETSTRUCT(row) : NULL;
    return primary && primary->indnkeyatts == own->indnkeyatts &&
           memcmp(primary->indkey.values, own->indkey.values, own->indnkeyatts * sizeof(AttrNumber)) == 0;
}

static void *describe_index(Relation index) {
    Form_pg_index form = index->rd_index;
    IndexLayout *layout = palloc0(offsetof(IndexLayout, columns) + form->indnkeyatts * sizeof(KeyColumn));
    layout->index = RelationGetRelid(index);
    SpaceDescriptor descriptor = read_descriptor(index);
    if (descriptor.format == FORMAT_ROWS && !form->indisvalid && !has_columns_of_primary_key(index))
        descriptor.format = FORMAT_EMPTY;
    bool is_variant = descriptor.format == FORMAT_SECONDARY || descriptor.format == FORMAT_ROWS;
    layout->format = is_variant ? FORMAT_PLAIN : descriptor.format;
    layout->is_primary = form->indisprimary;
    if (descriptor.format == FORMAT_EMPTY) return layout;
    layout->owner = index->rd_rel->relowner;
    layout->schema = RelationGetNamespace(index);
    layout->is_btree = index->rd_amhandler == F_BTHANDLER;
    layout->info = index_info_of(index);
    layout->inputs = inputs_of(layout->info);
    layout->column_count = form->indnkeyatts;
    layout->is_strict = form->indisunique && form->indimmediate;
    for (int i = 0; i < layout->column_count; i++) {
        describe_column(index, &layout->columns[i], i, descriptor.columns[i]);
        layout->is_strict &= layout->columns[i].form >= FORM_EXACT;
        if (layout->columns[i].form == FORM_WEIGHED) describe_weights(index, layout, i, descriptor.columns[i]);
    }
    if (descriptor.format == FORMAT_TERMS) describe_classes(index, layout);
    if (descriptor.format == FORMAT_BORROWED_TERMS) describe_borrowed_classes(index, layout, &descriptor);
    if (descriptor.format == FORMAT_CELLS) describe_boxes(index, layout, &descriptor);
    if (descriptor.format == FORMAT_LISTS) {
        layout->vectors = vector_class_of(index);
        layout->payload_bytes = code_bytes(&layout->vectors);
    }
    layout->is_guarded = !layout->is_strict && (form->indisunique || form->indisexclusion);
    layout->holds_rows = layout->is_strict && (is_variant ? descriptor.format == FORMAT_ROWS : form->indisprimary);
    layout->has_entries = !layout->holds_rows;
    layout->is_invalid = layout->has_entries && !form->indisvalid;
    layout->may_drift = index_may_drift(index);
    Relation table = RelationIdGetRelation(form->indrelid);
    layout->space = relation_space(layout->holds_rows ? table : index);
    SpaceDescriptor of_table = read_descriptor(table); /* Refuses an unknown format. */
    layout->is_spread = layout->holds_rows ? of_table.is_spread : descriptor.is_spread;
    RelationClose(table);
    for (int i = 0; i < layout->column_count && !layout->order; i++) {
        if (layout->columns[i].is_beside) layout->order = describe_order_entries(index, layout, &descriptor);
    }
    return layout;
}

static void *describe_table(Relation table) {
    TableLayout *layout = palloc0_object(TableLayout);
    SpaceDescriptor descriptor = read_descriptor(table);
    layout->is_spread = descriptor.is_spread;
    /* Each index that we open may bring the news of REINDEX CONCURRENTLY's swap. Then the former key serves as well. */
    Oid primary = RelationGetPrimaryKeyIndex(table, false);
    foreach_oid(oid, RelationGetIndexList(table)) {
        Relation index = index_open(oid, RowExclusiveLock);
        IndexLayout *of_index = layout_of_index(index);
        if (of_index->holds_rows && (oid == primary || of_index->is_primary)) layout->primary = of_index;
        IndexLayout *of_entries = of_index->has_entries ? of_index : of_index->order;
        if (of_entries && index->rd_index->indisready) layout->indexes = lappend(layout->indexes, of_entries);
        layout->has_exclusion |= index->rd_index->indisexclusion;
        layout->has_guards |= of_index->is_guarded;
        index_close(index, RowExclusiveLock);
    }
    return layout;
}

static void *describe_use(Relation index) {
    SpaceDescriptor descriptor = read_descriptor(index);
    bool *is_usable = palloc_object(bool);
    *is_usable = descriptor.format == FORMAT_PLAIN ? index_is_searchable(index) : descriptor.format != FORMAT_EMPTY;
    for (int i = 0; *is_usable && i < index->rd_index->indnkeyatts; i++) {
        if (!has_other_weights(index, i, descriptor.columns[i])) continue;
        *is_usable = false;
        ereport(LOG,
                errmsg("no query uses index \"%s\", which was built with another version of its collation",
                       RelationGetRelationName(index)),
                errhint("Run REINDEX INDEX."), errhidestmt(true));
    }
    return is_usable;
}

static inline void *recall(HTAB **table, Relation relation, void *(*describe)(Relation)) {
    if (!*table) {
        HASHCTL options = {.keysize = sizeof(Oid), .entrysize = sizeof(Known), .hcxt = memory};
        *table = hash_create("OuroDB layouts", 16, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    }
    Known *known = hash_search(*table, &relation->rd_id, HASH_FIND, NULL);
    if (known && known->generation == generation) return known->layout;
    Known fresh = {RelationGetRelid(relation), generation, NULL};
    MemoryContext caller = MemoryContextSwitchTo(memory);
    fresh.layout = describe(relation);
    MemoryContextSwitchTo(caller);
    *(Known *)hash_search(*table, &relation->rd_id, HASH_ENTER, NULL) = fresh;
    return fresh.layout;
}

IndexLayout *layout_of_index(Relation index) {
    Assert(index->rd_index);
    return recall(&known_layouts, index, describe_index);
}

TableLayout *layout_of_table(Relation table) {
    Assert(table_is_stored(table));
    return recall(&known_layouts, table, describe_table);
}

bool index_is_usable(Relation index) {
    bool depends_on_descriptor = !index_is_searchable(index);
    for (int i = 0; i < index->rd_index->indnkeyatts; i++)
        depends_on_descriptor |=
            OidIsValid(index->rd_indcollation[i]) || !OidIsValid(key_kind_of(index->rd_opcintype[i]));
    return !depends_on_descriptor || *(bool *)recall(&known_uses, index, describe_use);
}

static void prepare_expressions(IndexLayout *layout) {
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    layout->executor = CreateExecutorState();
    MemoryContextSwitchTo(caller);
    layout->info->ii_ExpressionsState = NIL;
    layout->info->ii_PredicateState = ExecPrepareQual(layout->info->ii_Predicate, layout->executor);
}

static bool compute_values(IndexLayout *layout, TupleTableSlot *slot, IndexValues *values) {
    IndexInfo *info = layout->info;
    if (!info->ii_Expressions && !info->ii_Predicate) {
        FormIndexDatum(info, slot, NULL, values->values, values->nulls);
        return true;
    }
    if (layout->executor_of != MyProc->vxid.lxid) prepare_expressions(layout);
    /* A function may lead back here, by a query or by settling claims. That call prepares a state of its own. */
    IndexInfo own = *info;
    EState *executor = layout->executor;
    layout->executor_of = InvalidLocalTransactionId;
    ExprContext *context = GetPerTupleExprContext(executor);
    context->ecxt_per_tuple_memory = CurrentMemoryContext;
    context->ecxt_scantuple = slot;
    bool is_indexed = ExecQual(own.ii_PredicateState, context);
    if (is_indexed) FormIndexDatum(&own, slot, executor, values->values, values->nulls);
    *info = own;
    layout->executor = executor;
    layout->executor_of = MyProc->vxid.lxid;
    return is_indexed;
}

bool layout_values(IndexLayout *layout, TupleTableSlot *slot, IndexValues *values) {
    Assert(layout->has_entries != layout->holds_rows);
    if (!layout->may_drift) return compute_values(layout, slot, values);
    Caller caller = owner_enter(layout->owner, layout->schema);
    bool is_indexed = compute_values(layout, slot, values);
    owner_leave(caller);
    return is_indexed;
}

bool layout_constrains(const IndexLayout *layout, const bool *nulls) {
    if (!layout->is_strict && !layout->is_guarded) return false;
    return layout->info->ii_NullsNotDistinct || !memchr(nulls, true, layout->column_count);
}
