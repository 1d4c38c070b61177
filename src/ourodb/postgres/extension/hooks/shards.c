/* The functions of `CREATE EXTENSION ourodb`. They turn values into keys and back.
 *
 * A rollback undoes only spread and unspread, which rewrite a relation.
 */

#include "postgres.h"

#include "../base/relations.h"
#include "../format/keys.h"
#include "../transaction/buffer.h"
#include "../transaction/catalog_version.h"
#include "../transaction/descriptors.h"
#include "../transaction/placement.h"
#include "../write/adopted_indexes.h"
#include "../write/builds.h"
#include "../write/unique_checks.h"
#include "deferred_calls.h"
#include "funcapi.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "commands/tablecmds.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/date.h"
#include "utils/lsyscache.h"
#include "utils/rls.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

enum { ARGUMENT_FIRST = 1, ARGUMENT_BEFORE, ARGUMENT_REPLICAS, ARGUMENT_LEADERS };

/* A table or an index with keys of its own. */
typedef struct {
    Oid oid;
    Bytes space;        /* NO_BYTES for any other relation. */
    IndexLayout *order; /* NULL if it has none that values name. */
    List *indexes;      /* The layouts of a table's indexes. */
    bool is_spread;
} Target;

static Target target_of(Relation relation) {
    Target target = {.oid = RelationGetRelid(relation)};
    if (relation->rd_rel->relkind == RELKIND_INDEX) {
        IndexLayout *layout = index_is_stored(relation) ? layout_of_index(relation) : NULL;
        if (!layout || (!layout->has_entries && !layout->order)) return target;
        target.order = layout->has_entries ? layout : NULL;
    } else {
        if (!table_is_stored(relation)) return target;
        target.order = layout_of_table(relation)->primary;
        target.indexes = layout_of_table(relation)->indexes;
    }
    if (target.order && (!target.order->is_btree || target.order->columns->form < FORM_EXACT)) target.order = NULL;
    target.space = relation_space(relation);
    target.is_spread = descriptor_of(relation).is_spread;
    return target;
}

static Target target_to_change(Oid oid) {
    Relation relation = relation_open(oid, AccessShareLock);
    Target target = target_of(relation);
    relation_close(relation, NoLock);
    if (!target.space.data)
        ereport(ERROR, errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("\"%s\" has no shards of its own", get_rel_name(oid)),
                errhint("Name a lasting table, or an index other than its primary key."));
    Space *space = buffer_space(target.space);
    if (space_is_private(space)) buffer_place(space, NO_BYTES);
    placement_note(oid, space_is_private(space) ? target.space : NO_BYTES);
    return target;
}

/* The relation, or its partitions. Their locks keep rewrites and new indexes away, and let writers go on. */
static List *relations_in(FunctionCallInfo fcinfo) {
    if (PG_ARGISNULL(0)) ereport(ERROR, errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("the relation is null"));
    Oid oid = PG_GETARG_OID(0);
    if (!object_ownercheck(RelationRelationId, oid, GetUserId()))
        aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, get_rel_name(oid));
    PreventCommandIfReadOnly("a change of shards");
    LockRelationOid(oid, ShareUpdateExclusiveLock);
    if (!RELKIND_HAS_PARTITIONS(get_rel_relkind(oid))) return list_make1_oid(oid);
    List *leaves = NIL;
    foreach_oid(each, find_all_inheritors(oid, ShareUpdateExclusiveLock, NULL)) {
        if (RELKIND_HAS_STORAGE(get_rel_relkind(each))) leaves = lappend_oid(leaves, each);
    }
    return leaves;
}

/* Borders need the rows under their primary key. A table that is in use can't be rewritten before the commit, so the
 * call then waits for that, and so do later calls, which keeps their order. Returns the relations to change now.
 */
static List *prepare_relations(FunctionCallInfo fcinfo, bool has_borders) {
    List *relations = relations_in(fcinfo), *adopted = NIL;
    bool must_wait = deferred_calls_exist();
    foreach_oid(oid, has_borders ? relations : NIL) {
        Relation relation = relation_open(oid, NoLock);
        if (adopted_key_could_hold_rows(relation)) {
            adopted = lappend_oid(adopted, oid);
            must_wait |= relation->rd_refcnt > 1 || AfterTriggerPendingOnRel(oid);
        }
        relation_close(relation, NoLock);
    }
    if (must_wait && deferred_calls_add(fcinfo)) return NIL;
    foreach_oid(oid, adopted) adopted_key_take_rows(oid);
    return relations;
}

static char *text_of(Oid type, Datum value) {
    Oid function;
    getTypeOutputInfo(type, &function, &(bool){false});
    return OidOutputFunctionCall(function, value);
}

static Bytes key_at(Target target, Oid type, Datum value) {
    if (target.is_spread)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("the keys of \"%s\" are spread, so no border can follow their values", get_rel_name(target.oid)),
                errhint("Call ourodb.unspread first."));
    if (!target.order)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("the keys of \"%s\" are in no order of values", get_rel_name(target.oid)),
                errhint("Borders need a primary key or a btree index. Or partition the table, and place each part."));
    KeyColumn *column = target.order->columns;
    Oid function, parameter;
    getTypeInputInfo(IsPolymorphicType(column->type) ? get_atttype(column->index, 1) : column->type, &function,
                     &parameter);
    value = OidInputFunctionCall(function, text_of(type, value), parameter, -1);
    Bytes key = key_with_value(target.space, column, column->type, value);
    if (key.length > KEY_BYTES_MAX / 16)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("the value is too long for a border"));
    return key;
}

PG_FUNCTION_INFO_V1(ourodb_split);
Datum ourodb_split(PG_FUNCTION_ARGS) {
    Datum *values;
    Oid *types;
    bool *nulls;
    int count = extract_variadic_args(fcinfo, 1, true, &values, &types, &nulls);
    Bytes *keys = palloc_array(Bytes, count);
    foreach_oid(oid, prepare_relations(fcinfo, count > 0)) {
        Target target = target_to_change(oid);
        int key_count = 0;
        for (int i = 0; i < count; i++) {
            if (!nulls[i]) keys[key_count++] = key_at(target, types[i], values[i]);
        }
        gateway_shards(SHARDS_SPLIT, keys, key_count);
        placement_await(target.space);
    }
    PG_RETURN_VOID();
}

static Bytes cell_of(char *text) {
    text = pg_server_to_any(text, strlen(text), PG_UTF8);
    return (Bytes){text, strlen(text)};
}

static Bytes bound_in(FunctionCallInfo fcinfo, int argument, Target target, Bytes open) {
    if (PG_ARGISNULL(argument)) return open;
    return key_at(target, get_fn_expr_argtype(fcinfo->flinfo, argument), PG_GETARG_DATUM(argument));
}

static bool is_whole(FunctionCallInfo fcinfo) { return PG_ARGISNULL(ARGUMENT_FIRST) && PG_ARGISNULL(ARGUMENT_BEFORE); }

/* Whether the call places keys by value, and these have order entries, which must follow. */
static bool has_order_entries(FunctionCallInfo fcinfo, Target target) {
    return !is_whole(fcinfo) && target.order && target.order->order;
}

/* Long values lie before all rows, and so go only with the whole table. */
static void place(FunctionCallInfo fcinfo, Target target) {
    Datum *leaders;
    int count = 0;
    if (!PG_ARGISNULL(ARGUMENT_LEADERS))
        deconstruct_array_builtin(PG_GETARG_ARRAYTYPE_P(ARGUMENT_LEADERS), TEXTOID, &leaders, NULL, &count);
    Bytes *cells = palloc_array(Bytes, 3 + count);
    cells[0] =
        bound_in(fcinfo, ARGUMENT_FIRST, target, is_whole(fcinfo) ? target.space : key_after_long_values(target.space));
    bool precedes_entries = has_order_entries(fcinfo, target) && target.order->has_entries;
    cells[1] = bound_in(fcinfo, ARGUMENT_BEFORE, target,
                        precedes_entries ? key_root(target.order->order) : span_under(target.space).end);
    cells[2] = cell_of(PG_ARGISNULL(ARGUMENT_REPLICAS) ? "{}" : text_of(JSONBOID, PG_GETARG_DATUM(ARGUMENT_REPLICAS)));
    for (int i = 0; i < count; i++) cells[3 + i] = cell_of(TextDatumGetCString(leaders[i]));
    if (span_is_empty((Span){cells[0], cells[1]}))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("\"first\" does not precede \"before\" among the keys of \"%s\"", get_rel_name(target.oid)),
                errhint("A primary key of text with order entries lies in the order of its bytes."));
    gateway_shards(SHARDS_PLACE, cells, 3 + count);
}

PG_FUNCTION_INFO_V1(ourodb_place);
Datum ourodb_place(PG_FUNCTION_ARGS) {
    List *relations = prepare_relations(fcinfo, !is_whole(fcinfo)), *spaces = NIL;
    foreach_oid(oid, relations) {
        Target target = target_to_change(oid);
        place(fcinfo, target);
        spaces = lappend(spaces, (char *)target.space.data);
        if (has_order_entries(fcinfo, target)) {
            Bytes of_entries = target_to_change(target.order->index).space;
            if (placement_follow(target.order)) spaces = lappend(spaces, (char *)of_entries.data);
        }
        foreach_ptr(IndexLayout, index, is_whole(fcinfo) ? target.indexes : NIL)
            relations = lappend_oid(relations, index->index);
    }
    foreach_ptr(char, space, spaces) placement_await((Bytes){space, SPACE_BYTES});
    PG_RETURN_VOID();
}

/* Refuses what can't be spread. Returns whether the relation has to be rewritten. */
static bool needs_rewrite(Oid oid, bool is_spread) {
    Target target = target_to_change(oid);
    if (target.is_spread == is_spread || !is_spread) return target.is_spread != is_spread;
    Relation relation = relation_open(oid, NoLock);
    if (relation->rd_index && !descriptor_can_spread(relation))
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("index \"%s\" cannot be spread", get_rel_name(oid)),
                errdetail("Only btree indexes can, and none with a deferrable or an exclusion constraint. Nor can a "
                          "unique one on a type such as hstore or tsvector, or under a nondeterministic collation."));
    relation_close(relation, NoLock);
    if (gateway_shards(SHARDS_SHOW, &target.space, 1).shard_count > 0)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("\"%s\" has borders at values of its key, which buckets would ignore", get_rel_name(oid)),
                errhint("ourodb.place with only the relation removes them."));
    return true;
}

static void rewrite_index(Oid oid, bool is_spread) {
    char *name = quote_qualified_identifier(get_namespace_name(get_rel_namespace(oid)), get_rel_name(oid));
    descriptor_wish_spread(oid, is_spread);
    SPI_connect();
    SPI_execute(psprintf("REINDEX INDEX %s", name), false, 0);
    SPI_finish();
}

static void rewrite_table(Oid oid, bool is_spread) {
    Relation table = relation_open(oid, NoLock);
    CheckTableNotInUse(table, is_spread ? "ourodb.spread" : "ourodb.unspread");
    build_spread(table, is_spread);
    relation_close(table, NoLock);
    gateway_await_load();
    CommandCounterIncrement();
}

static void lock_table_of(Oid oid) {
    Oid table = IndexGetRelation(oid, true);
    LockRelationOid(OidIsValid(table) ? table : oid, AccessExclusiveLock);
}

/* It prepares as a utility statement would (utility.c). Queries lock a parent before its partitions, and a table before
 * its indexes. The weaker lock of REINDEX on the table would deadlock with each transaction that reads and then writes.
 */
static void prepare_rewrites(Oid named, List *changing) {
    catalog_version_refresh();
    claims_settle_put_off();
    lock_table_of(named);
    foreach_oid(oid, changing) lock_table_of(oid);
}

static void set_spread(FunctionCallInfo fcinfo, bool is_spread) {
    List *changing = NIL;
    foreach_oid(oid, relations_in(fcinfo)) {
        if (needs_rewrite(oid, is_spread)) changing = lappend_oid(changing, oid);
        else if (!is_spread && get_rel_relkind(oid) == RELKIND_INDEX) descriptor_wish_spread(oid, false);
    }
    if (changing) prepare_rewrites(PG_GETARG_OID(0), changing);
    foreach_oid(oid, changing) (get_rel_relkind(oid) == RELKIND_INDEX ? rewrite_index : rewrite_table)(oid, is_spread);
}

PG_FUNCTION_INFO_V1(ourodb_spread);
Datum ourodb_spread(PG_FUNCTION_ARGS) {
    set_spread(fcinfo, true);
    PG_RETURN_VOID();
}

PG_FUNCTION_INFO_V1(ourodb_unspread);
Datum ourodb_unspread(PG_FUNCTION_ARGS) {
    set_spread(fcinfo, false);
    PG_RETURN_VOID();
}

static bool is_printable(const KeyColumn *column, Datum value) {
    Oid type = column->type;
    if (type == TEXTOID)
        return pg_verifymbstr(VARDATA(DatumGetPointer(value)), VARSIZE_ANY_EXHDR(DatumGetPointer(value)), true);
    if (type == ANYENUMOID) return SearchSysCacheExists1(ENUMOID, value);
    if (type == DATEOID) return DATE_NOT_FINITE(DatumGetDateADT(value)) || IS_VALID_DATE(DatumGetDateADT(value));
    if (type == TIMEOID) return 0 <= DatumGetTimeADT(value) && DatumGetTimeADT(value) <= USECS_PER_DAY;
    if (type != TIMESTAMPOID && type != TIMESTAMPTZOID) return true;
    return TIMESTAMP_NOT_FINITE(DatumGetTimestamp(value)) || IS_VALID_TIMESTAMP(DatumGetTimestamp(value));
}

/* A new space inherits its borders as bytes, so they may be those of a type that the column had before. */
static bool begins_with_value(Target target, Bytes key, Datum value) {
    KeyColumn *column = target.order->columns;
    if (!is_printable(column, value)) return false;
    Bytes encoded = key_with_value(target.space, column, column->type, value);
    return memcmp(encoded.data, key.data, Min(encoded.length, key.length)) == 0;
}

static char *shown_bytes(Bytes key) {
    return text_of(BYTEAOID,
                   PointerGetDatum(cstring_to_text_with_len(key.data + SPACE_BYTES, key.length - SPACE_BYTES)));
}

/* The first column of a border; its bytes where they don't give the value back; NULL outside the rows. */
static char *shown_border(Target target, Bytes key) {
    enum { FILLER_BYTES = 256 };
    if (bytes_compare(key, key_after_long_values(target.space)) <= 0 || !span_has(span_under(target.space), key))
        return NULL;
    if (target.is_spread && key_bucket(key) >= 0) return psprintf("bucket %d", key_bucket(key));
    if (target.is_spread || !target.order || !key_has_values(target.order, 0) || key_is_of_order(key))
        return shown_bytes(key);
    Size bytes = offsetof(IndexLayout, columns) + sizeof(KeyColumn);
    IndexLayout *first = memcpy(palloc(bytes), target.order, bytes);
    first->column_count = 1;
    /* `ouro split` may cut a value short. */
    Bytes filler = {memset(palloc(FILLER_BYTES), first->columns->is_descending ? 0xff : 0, FILLER_BYTES), FILLER_BYTES};
    Datum value;
    bool is_null;
    key_decode(first, bytes_join(key, filler), &value, &is_null, 1);
    if (is_null) return "NULL";
    return begins_with_value(target, key, value) ? text_of(first->columns->type, value) : shown_bytes(key);
}

/* Borders are values of rows, so only those see them who may read all rows, as in pg_stats. */
static bool may_read(Oid relation) {
    Oid table = get_rel_relkind(relation) == RELKIND_INDEX ? IndexGetRelation(relation, true) : relation;
    return pg_class_aclcheck_ext(table, GetUserId(), ACL_SELECT, &(bool){false}) == ACLCHECK_OK &&
           check_enable_rls(table, InvalidOid, true) != RLS_ENABLED;
}

PG_FUNCTION_INFO_V1(ourodb_shards_of);
Datum ourodb_shards_of(PG_FUNCTION_ARGS) {
    InitMaterializedSRF(fcinfo, 0);
    ReturnSetInfo *result = (ReturnSetInfo *)fcinfo->resultinfo;
    Relation relation = may_read(PG_GETARG_OID(0)) ? try_relation_open(PG_GETARG_OID(0), AccessShareLock) : NULL;
    if (!relation) return 0;
    Target target = target_of(relation);
    Reply ranges = target.space.data ? gateway_shards(SHARDS_SHOW, &target.space, 1) : (Reply){0};
    AttInMetadata *inputs = TupleDescGetAttInMetadata(CreateTupleDescCopy(result->setDesc));
    for (int at = 0; at < ranges.count; at += SHARD_CELLS) {
        Bytes *cells = ranges.cells + at;
        char *texts[SHARD_CELLS] = {shown_border(target, cells[0]), shown_border(target, cells[1])};
        for (int i = 2; i < SHARD_CELLS; i++)
            texts[i] = pg_any_to_server(pnstrdup(cells[i].data, cells[i].length), cells[i].length, PG_UTF8);
        tuplestore_puttuple(result->setResult, BuildTupleFromCStrings(inputs, texts));
    }
    relation_close(relation, AccessShareLock);
    return 0;
}
