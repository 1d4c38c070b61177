/* Reads the past. Its moment may precede this server, so the stored catalog of that moment says what existed. */

#include "as_of.h"

#include "../base/errors.h"
#include "../base/oldest_moments.h"
#include "../base/timeline.h"
#include "../format/catalog_keys.h"
#include "../format/column_forms.h"
#include "../format/rows.h"

#include "access/parallel.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "catalog/pg_inherits.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "nodes/miscnodes.h"
#include "optimizer/cost.h"
#include "optimizer/plancat.h"
#include "rewrite/rowsecurity.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
#include "utils/relfilenumbermap.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

/* The setting's value. */
typedef struct {
    TimestampTz time;
    Interval distance; /* From the present, if there is no time. */
} Wanted;

bool is_as_of;

static char *setting;
static const Wanted *wanted;
static get_relation_info_hook_type next_relation_info;
static row_security_policy_hook_type next_policies;

static struct {
    bool is_decided;
    bool is_suspended;
    Wanted wanted;
    Moment moment; /* MOMENT_NEW: the present. */
    List *numbers; /* Today's storage numbers, and what as_of_space has found for each. */
    List *spaces;
} own;

static bool parses(PGFunction input, char *text, Datum *result) {
    return DirectInputFunctionCallSafe(input, text, InvalidOid, -1,
                                       (Node *)&(ErrorSaveContext){.type = T_ErrorSaveContext}, result);
}

static bool check_setting(char **text, void **extra, GucSource source) {
    if (!**text) return true;
    Wanted value = {0};
    Datum parsed;
    bool is_valid = false;
    if (parses(timestamptz_in, *text, &parsed)) {
        value.time = DatumGetTimestampTz(parsed);
        is_valid = value.time > 0 && !TIMESTAMP_NOT_FINITE(value.time);
    } else if (parses(interval_in, *text, &parsed)) {
        value.distance = *DatumGetIntervalP(parsed);
        is_valid = !INTERVAL_NOT_FINITE(&value.distance) &&
                   DatumGetBool(DirectFunctionCall2(interval_lt, parsed, IntervalPGetDatum(&(Interval){0})));
    }
    /* A parallel worker gets its leader's moment. It may read this text before the DateStyle under which that was set. */
    is_valid |= InitializingParallelWorker;
    GUC_check_errhint("Give a time, such as '2030-01-31 14:05+01', or a distance, such as '-10 min'.");
    if (!is_valid || !(*extra = guc_malloc(LOG, sizeof value))) return false;
    memcpy(*extra, &value, sizeof value);
    return true;
}

/* The assign hook of ourodb.as_of. It drops the cached plans, since a plan for one time may rely on an index or a
 * constraint that didn't exist at the other.
 */
static void assign_setting(const char *text, void *extra) {
    if (extra || wanted) ResetPlanCache();
    wanted = extra;
    is_as_of = wanted || own.moment != MOMENT_NEW;
}

Moment as_of_named(void) {
    Moment present = moment_durable();
    TimestampTz now = time_of_moment(present), time = wanted->time;
    if (time == 0)
        time = DatumGetTimestampTz(DirectFunctionCall2(timestamptz_pl_interval, TimestampTzGetDatum(now),
                                                       IntervalPGetDatum(&wanted->distance)));
    Moment moment = moment_of_time(Max(time, 0));
    if (moment > present)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("ourodb.as_of lies in the future"),
                errdetail("The cluster's time is %s.", timestamptz_to_str(now)));
    return gateway_past_moment = moment;
}

Moment *as_of_moment(void) {
    if (!own.is_decided && wanted && (AmRegularBackendProcess() || AmWalSenderProcess())) {
        Moment moment = as_of_named();
        /* CREATE DATABASE stores the new database's keys before it commits, so finding keys proves nothing. Only the
         * row in pg_database tells whether the database existed at that time.
         */
        if (!catalog_stored_row(InvalidOid, DatabaseRelationId, MyDatabaseId, moment) &&
            MyDatabaseId >= FirstNormalObjectId)
            ereport(ERROR, errcode(ERRCODE_UNDEFINED_DATABASE), errmsg("this database is newer than ourodb.as_of"));
        /* Pinning makes the cluster keep old versions back to this timestamp. Do it after the checks, so that a refused
         * timestamp doesn't keep them.
         */
        oldest_moment_pin(moment);
        own.moment = moment;
        own.wanted = *wanted;
    } else if (!own.is_decided) {
        own.is_suspended = wanted != NULL;
    }
    own.is_decided = true;
    return own.moment == MOMENT_NEW ? NULL : &own.moment;
}

void as_of_begin_statement(void) {
    if (as_of_moment()) XactReadOnly = true;
    if (is_as_of && !own.is_suspended && (!wanted || memcmp(wanted, &own.wanted, sizeof(Wanted)) != 0))
        ereport(ERROR, errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
                errmsg("ourodb.as_of has changed after the transaction's first query"),
                errhint("Set it outside a transaction, or right after BEGIN."));
}

void as_of_suspend(void) { own.is_decided = own.is_suspended = true; }

void as_of_follow(Moment moment) {
    Assert(wanted && IsParallelWorker());
    own.is_decided = is_as_of = true;
    own.is_suspended = false;
    own.moment = gateway_past_moment = moment;
    own.wanted = *wanted;
}

/* PostgreSQL refuses to set anything while a parallel plan runs, even to its present value. */
void as_of_disable_exclusion(void) {
    if (constraint_exclusion == CONSTRAINT_EXCLUSION_OFF) return;
    set_config_option("constraint_exclusion", "off", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
}

static bool was_valid(Oid index, bool as_primary) {
    HeapTuple row = catalog_stored_row(MyDatabaseId, IndexRelationId, index, own.moment);
    Form_pg_index then = row ? (Form_pg_index)GETSTRUCT(row) : NULL;
    return then && then->indisvalid && (then->indisprimary || !as_primary);
}

/* If a type is composite, or a domain, array or range over a composite type, returns the relation that describes its
 * fields. Otherwise returns InvalidOid.
 */
static Oid fields_of(Oid type) {
    check_stack_depth();
    type = getBaseType(type);
    if (type_is_array(type)) return fields_of(get_element_type(type));
    if (type_is_multirange(type)) return fields_of(get_multirange_range(type));
    return type_is_range(type) ? fields_of(get_range_subtype(type)) : get_typ_typrelid(type);
}

/* Whether today's columns of a relation can decode the rows that it had at the time of ourodb.as_of. Equal type OIDs
 * aren't enough: a composite type keeps its OID when a field is altered, which PostgreSQL allows while no column has
 * that type. So the fields are compared too.
 */
static bool has_same_columns(Oid relation) {
    foreach_ptr(HeapTupleData, row,
                catalog_stored_rows(catalog_key_of(MyDatabaseId, AttributeRelationId, relation), own.moment)) {
        Form_pg_attribute then = (Form_pg_attribute)GETSTRUCT(row);
        if (then->attnum < 0) continue;
        HeapTuple present = SearchSysCacheCopy2(ATTNUM, ObjectIdGetDatum(relation), Int16GetDatum(then->attnum));
        Form_pg_attribute now = present ? (Form_pg_attribute)GETSTRUCT(present) : NULL;
        if (!now || then->attlen != now->attlen || then->attalign != now->attalign) return false;
        if (now->attisdropped) continue;
        if (then->atttypid != now->atttypid || then->atthasmissing != now->atthasmissing) return false;
        Oid fields = fields_of(now->atttypid);
        if (OidIsValid(fields) && !has_same_columns(fields)) return false;
    }
    return true;
}

/* Rows get other keys only with new storage. Then a descriptor that differs in any way counts as other keys. */
bool as_of_had_other_keys(Relation index) {
    if (own.moment == MOMENT_NEW) return false;
    Oid table = index->rd_index->indrelid;
    HeapTuple row = catalog_stored_row(MyDatabaseId, RelationRelationId, RelationGetRelid(index), own.moment);
    if (!row) return false;
    Pair then = {.key = catalog_key(MyDatabaseId, KEY_DESCRIPTOR, ((Form_pg_class)GETSTRUCT(row))->relfilenode)};
    gateway_get(CONNECTION_MAIN, &own.moment, &then, 1);
    if (then.value.data && *then.value.data == FORMAT_SECONDARY) return true;
    HeapTuple before = catalog_stored_row(MyDatabaseId, RelationRelationId, table, own.moment);
    if (before && RelidByRelfilenumber(InvalidOid, ((Form_pg_class)GETSTRUCT(before))->relfilenode) == table)
        return false;
    Pair now = {.key = catalog_key(MyDatabaseId, KEY_DESCRIPTOR, index->rd_locator.relNumber)};
    gateway_get(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, &now, 1);
    return !bytes_equal(then.value, now.value);
}

/* Whether today's catalog can decode the storage that a table had at the time of ourodb.as_of, before a rewrite. Rows
 * are stored under their primary key, so today's primary key must have existed then, and the columns must match.
 */
static bool has_same_shape(Oid oid) {
    Relation table = table_open(oid, AccessShareLock);
    Oid primary = RelationGetPrimaryKeyIndex(table, false);
    table_close(table, NoLock);
    return (!OidIsValid(primary) || was_valid(primary, true)) && has_same_columns(oid);
}

/* Whether a table's former and present storage are either both spread over hash buckets, or both not, which decides the
 * layout of their keys. A table's stored descriptor has one byte, and a second only if the table is spread.
 */
static bool has_same_buckets(RelFileNumber then, RelFileNumber now) {
    Pair before = {.key = catalog_key(MyDatabaseId, KEY_DESCRIPTOR, then)};
    Pair present = {.key = catalog_key(MyDatabaseId, KEY_DESCRIPTOR, now)};
    gateway_get(CONNECTION_MAIN, &own.moment, &before, 1);
    gateway_get(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, &present, 1);
    return (before.value.length > 1) == (present.value.length > 1);
}

/* Translates a relation's storage number of today into the one to read at the time of ourodb.as_of. The result is
 * invalid if the relation had no storage then that today's catalog can decode.
 */
static RelFileNumber number_then(RelFileNumber now) {
    /* The spaces of large objects keep their numbers. */
    if (now < FirstNormalObjectId) return now;
    Oid relation = RelidByRelfilenumber(InvalidOid, now);
    HeapTuple row = catalog_stored_row(MyDatabaseId, RelationRelationId, relation, own.moment);
    if (!row) return InvalidRelFileNumber;
    Form_pg_class then = (Form_pg_class)GETSTRUCT(row);
    bool serves =
        then->relkind == RELKIND_INDEX
            ? then->relfilenode == now && was_valid(relation, false)
            : then->relispopulated &&
                  (then->relfilenode == now || (has_same_shape(relation) && has_same_buckets(then->relfilenode, now)));
    return serves ? then->relfilenode : InvalidRelFileNumber;
}

const char *as_of_space(Bytes key) {
    RelFileNumber now = (Oid)bytes_word(key, 0);
    foreach_oid(number, own.numbers) {
        if (number == now) return list_nth(own.spaces, foreach_current_index(number));
    }
    RelFileNumber then = number_then(now);
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    own.spaces = lappend(own.spaces, RelFileNumberIsValid(then) ? (char *)space_of(MyDatabaseId, then).data : NULL);
    own.numbers = lappend_oid(own.numbers, now);
    MemoryContextSwitchTo(caller);
    return llast(own.spaces);
}

void as_of_refuse(Oid relation, const char *change) {
    ereport(ERROR, errcode(ERRCODE_SNAPSHOT_TOO_OLD),
            errmsg("\"%s\" %s since ourodb.as_of", get_rel_name(relation), change),
            errhint("With the same setting, CREATE DATABASE rescue TEMPLATE %s brings back all tables as they were.",
                    quote_identifier(get_database_name(MyDatabaseId))));
}

/* Returns the text of a partition's bounds from its row of pg_class, or "" without a row or bounds. */
static char *bounds_in(HeapTuple row) {
    bool is_null = true;
    Datum bounds = row ? SysCacheGetAttr(RELOID, row, Anum_pg_class_relpartbound, &is_null) : 0;
    return is_null ? "" : TextDatumGetCString(bounds);
}

static void check_bounds(List *children) {
    Pair *rows = palloc0_array(Pair, list_length(children));
    foreach_oid(child, children)
        rows[foreach_current_index(child)].key = catalog_key_of(MyDatabaseId, RelationRelationId, child);
    gateway_get(CONNECTION_MAIN, &own.moment, rows, list_length(children));
    foreach_oid(child, children) {
        Bytes stored = rows[foreach_current_index(child)].value;
        char *then = bounds_in(stored.data ? catalog_row_decode(stored) : NULL);
        if (strcmp(then, bounds_in(SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(child)))) != 0)
            as_of_refuse(child, "has changed its bounds");
    }
}

/* Raises an error if a parent's children have changed since the time of ourodb.as_of: one is gone, an existing table
 * was attached, or bounds differ. A partition that was created since then passes here. It fails later, and only if the
 * query reads it.
 */
static void check_children(Oid parent) {
    scratch_begin();
    List *now = find_inheritance_children(parent, NoLock), *then = NIL;
    foreach_ptr(HeapTupleData, row,
                catalog_stored_rows(catalog_key(MyDatabaseId, KEY_ROW, InheritsRelationId), own.moment)) {
        Form_pg_inherits link = (Form_pg_inherits)GETSTRUCT(row);
        if (link->inhparent == parent && !link->inhdetachpending) then = lappend_oid(then, link->inhrelid);
    }
    if (list_difference_oid(then, now)) as_of_refuse(parent, "has lost a partition");
    foreach_oid(child, list_difference_oid(now, then)) {
        if (catalog_stored_row(MyDatabaseId, RelationRelationId, child, own.moment))
            as_of_refuse(child, "was attached");
    }
    check_bounds(then);
    scratch_end();
}

/* Checks that a table which the planner has opened still has the children that it had at the time of ourodb.as_of. Two
 * cases need no check: a leaf partition that is read through its parent, and a parent under ONLY. For a table that has
 * no children today, `is_parent` is false even without ONLY, so it is checked if it had any then. The planner flattens
 * plain inheritance, so `is_parent` is also false for a child with children, which is checked too.
 */
static void check_inheritance(Oid oid, bool is_parent, const RelOptInfo *relation) {
    bool is_partitioned = get_rel_relkind(oid) == RELKIND_PARTITIONED_TABLE, has_children = has_subclass(oid);
    if (!is_partitioned && get_rel_relispartition(oid) && relation->reloptkind != RELOPT_BASEREL) return;
    if (!is_partitioned && has_children && !is_parent && relation->reloptkind == RELOPT_BASEREL) return;
    HeapTuple then = catalog_stored_row(MyDatabaseId, RelationRelationId, oid, own.moment);
    /* Reading a table that is newer than ourodb.as_of normally fails at its storage, but a partitioned table has none.
     * An empty result could mislead, since the rows may then have been in a default partition or another table. So
     * refuse here.
     */
    if (!then && is_partitioned && get_rel_persistence(oid) != RELPERSISTENCE_TEMP) as_of_refuse(oid, "was created");
    if (has_children || (then && ((Form_pg_class)GETSTRUCT(then))->relhassubclass)) check_children(oid);
}

/* The planner's hook for each relation. Under ourodb.as_of, old rows may violate constraints that were added later. So
 * keep the planner from drawing conclusions from today's NOT NULL, CHECK and partition constraints, and from the unique
 * indexes of partitioned tables.
 */
static void on_relation_info(PlannerInfo *root, Oid oid, bool is_parent, RelOptInfo *relation) {
    if (is_as_of && oid >= FirstNormalObjectId && as_of_moment()) {
        relation->notnullattnums = NULL;
        relation->partition_qual = NIL;
        check_inheritance(oid, is_parent, relation);
        if (get_rel_relkind(oid) == RELKIND_PARTITIONED_TABLE) relation->indexlist = NIL;
        as_of_disable_exclusion();
    }
    if (next_relation_info) next_relation_info(root, oid, is_parent, relation);
}

/* Refuses reads under row-level security while ourodb.as_of is in effect. A policy would be evaluated on the old rows
 * too, so a user would regain access that has since been taken away by changing a row, such as a membership or an owner
 * column.
 */
static List *on_policies(CmdType command, Relation table) {
    if (is_as_of && as_of_moment())
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                errmsg("ourodb.as_of cannot read \"%s\" under row-level security", RelationGetRelationName(table)),
                errhint("Read its past as a superuser, or as a role with BYPASSRLS."));
    return next_policies ? next_policies(command, table) : NIL;
}

void as_of_init(void) {
    DefineCustomStringVariable("ourodb.as_of", "Makes transactions read-only, and shows them the rows as of this time.",
                               NULL, &setting, "", PGC_SUSET, 0, check_setting, assign_setting, NULL);
    next_relation_info = get_relation_info_hook;
    get_relation_info_hook = on_relation_info;
    next_policies = row_security_policy_hook_restrictive;
    row_security_policy_hook_restrictive = on_policies;
}

void as_of_end(void) {
    memset(&own, 0, sizeof own);
    gateway_past_moment = MOMENT_NEW;
    is_as_of = wanted != NULL;
}
