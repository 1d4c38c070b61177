/* Locks the parents of inserted rows, and fetches the children of deleted ones, in batches.
 *
 * PostgreSQL's own trigger then runs for each row, and finds its locks in the buffer and its rows in the cache. So rows
 * may share a key, or refer to each other. Its queue of events is private, but its rows have ctids in the same order.
 */

#include "postgres.h"

#include "foreign_keys.h"

#include "../base/builtins.h"
#include "../base/internals.h"
#include "../base/relations.h"
#include "../format/keys.h"
#include "../scan/prefetch.h"
#include "../transaction/buffer.h"
#include "../transaction/ctids.h"
#include "builds.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_constraint.h"
#include "commands/trigger.h"
#include "storage/lmgr.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* After so many other rows without a break, the trigger's are taken to have ended. */
enum { STRANGERS_MAX = 32 };

/* How the rows of a trigger's table lead to keys of an index on the other table. */
typedef struct {
    int count;
    AttrNumber own[INDEX_MAX_KEYS];
    AttrNumber other[INDEX_MAX_KEYS];
    IndexLayout *layout;
    AttrNumber columns[INDEX_MAX_KEYS]; /* The own ones, in the index's order, and their types. */
    Oid types[INDEX_MAX_KEYS];
} Link;

static bool awaits_trigger(const TriggerData *event, Row row, Row first) {
    if (!row.value.data) return false;
    BufferItem *item = buffer_find(row.key);
    Write *write = item ? item->write : NULL;
    if (TRIGGER_FIRED_BY_DELETE(event->tg_event))
        return write && write->value.length == 0 && !write->moved_to && !write->older && item->grant &&
               row_is_version(row, item->grant->stored) && write->seen_from >= buffer_find(first.key)->write->seen_from;
    bool is_due = event->tg_trigger->tgdeferrable ||
                  row_fields(row.value).t_field3.t_cid == row_fields(first.value).t_field3.t_cid;
    return is_due && row_is_own(row.value) && row_is_first(row.value) && (!write || row_is_version(row, write->value));
}

/* The trigger's row, and the next ones that it will get. Returns their count. */
static int list_coming(const TriggerData *event, ItemPointerData *ctids) {
    ItemPointerData ctid = event->tg_trigslot->tts_tid;
    Row first = ctid_row(event->tg_relation, &ctid);
    if (!awaits_trigger(event, first, first)) return 0;
    int count = 0;
    int count_max = TRIGGER_FIRED_BY_DELETE(event->tg_event) ? BATCH_PARENTS_MAX : BATCH_KEYS_MAX;
    ctids[count++] = ctid;
    for (int strangers = 0; count < count_max && strangers < STRANGERS_MAX && ctid_advance(&ctid);) {
        scratch_begin();
        strangers = awaits_trigger(event, ctid_row(event->tg_relation, &ctid), first) ? 0 : strangers + 1;
        scratch_end();
        if (strangers == 0) ctids[count++] = ctid;
    }
    return count;
}

/* Returns the other table, or InvalidOid. */
static Oid read_constraint(const TriggerData *event, Link *link) {
    HeapTuple row = SearchSysCache1(CONSTROID, ObjectIdGetDatum(event->tg_trigger->tgconstraint));
    if (!row) return InvalidOid;
    Form_pg_constraint form = (Form_pg_constraint)GETSTRUCT(row);
    bool is_parent = TRIGGER_FIRED_BY_DELETE(event->tg_event);
    Oid other = InvalidOid;
    if (form->contype == CONSTRAINT_FOREIGN && !form->conperiod &&
        (is_parent ? form->confrelid : form->conrelid) == RelationGetRelid(event->tg_relation)) {
        other = is_parent ? form->conrelid : form->confrelid;
        DeconstructFkConstraintRow(row, &link->count, is_parent ? link->other : link->own,
                                   is_parent ? link->own : link->other, NULL, NULL, NULL, NULL, NULL);
    }
    ReleaseSysCache(row);
    return other;
}

/* Whether the index begins with the key's columns, and has exact bytes for the own values. */
static bool fits_index(Link *link, Relation own, Relation index) {
    if (!index->rd_index->indisvalid || index->rd_index->indnkeyatts < link->count || !index_is_searchable(index))
        return false;
    if (!heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL)) return false;
    Bitmapset *used = NULL;
    for (int i = 0; i < link->count; i++) {
        int at = 0;
        while (at < link->count && link->other[at] != index->rd_index->indkey.values[i]) at++;
        if (at == link->count || bms_is_member(at, used)) return false;
        used = bms_add_member(used, at);
        Oid type = getBaseType(TupleDescAttr(RelationGetDescr(own), link->own[at] - 1)->atttypid);
        link->columns[i] = link->own[at];
        link->types[i] = type == VARCHAROID ? TEXTOID : type;
        KeyColumn *column = &layout_of_index(index)->columns[i];
        if (column->form < FORM_EXACT || !search_can_pin(column, link->types[i])) return false;
    }
    return true;
}

static void find_index(Link *link, Relation own, Relation other) {
    foreach_oid(oid, RelationGetIndexList(other)) {
        if (link->layout || !ConditionalLockRelationOid(oid, AccessShareLock)) return;
        Relation index = index_open(oid, NoLock);
        if (fits_index(link, own, index)) link->layout = layout_of_index(index);
        index_close(index, AccessShareLock);
    }
}

static void add_key(Batch *batch, const Link *link, TupleTableSlot *row) {
    Bytes key = link->layout->space;
    for (int i = 0; i < link->count; i++) {
        bool is_null;
        Datum value = slot_getattr(row, link->columns[i], &is_null);
        if (is_null) return;
        key = key_with_value(key, &link->layout->columns[i], link->types[i], value);
    }
    if (key.length <= KEY_BYTES_MAX / 2)
        batch_add_prefix(batch, key, link->layout->is_strict && link->layout->column_count == link->count);
}

static void ask_for(Batch batch, Oid function) {
    bool checks = function == F_RI_FKEY_CHECK_INS;
    /* The lock of a primary key brings its row. */
    bool needs_read = !checks || batch.row_space.data || batch.has_wide_spans || IsolationUsesXactSnapshot();
    Rows rows = needs_read ? batch_fetch(batch, view_of(SnapshotSelf).moment, NULL) : batch_keys(batch);
    if (checks) rows_lock_if_free(rows, LockTupleKeyShare, FLAG_IF_PRESENT);
    if (function == F_RI_FKEY_CASCADE_DEL) rows_lock_if_free(rows, LockTupleExclusive, FLAG_IF_PRESENT);
    if (function == F_RI_FKEY_SETNULL_DEL) rows_lock_if_free(rows, LockTupleNoKeyExclusive, FLAG_IF_PRESENT);
}

/* Returns how many of the trigger's rows it has dealt with. */
static int prepare(const TriggerData *event, Oid function) {
    ItemPointerData ctids[BATCH_KEYS_MAX];
    int count = list_coming(event, ctids);
    Link link = {0};
    Oid oid = count >= LOCK_AHEAD_ROWS_MIN ? read_constraint(event, &link) : InvalidOid;
    if (!OidIsValid(oid) || !ConditionalLockRelationOid(oid, AccessShareLock)) return count;
    Relation other = try_table_open(oid, NoLock);
    if (!other) return count;
    if (table_is_stored(other)) find_index(&link, event->tg_relation, other);
    Batch batch = {0};
    if (link.layout) {
        batch = (Batch){palloc_array(Span, BATCH_KEYS_MAX),
                        .row_space = link.layout->has_entries ? relation_space(other) : NO_BYTES};
        for (int i = 0; i < count; i++) {
            scratch_begin();
            add_key(&batch, &link, row_slot(event->tg_relation, ctid_row(event->tg_relation, &ctids[i]).value));
            scratch_end();
        }
        ask_for(batch, function);
    }
    /* For keys with nulls PostgreSQL leaves the other table alone. */
    table_close(other, batch.count > 0 ? NoLock : AccessShareLock);
    return count;
}

/* The trigger's FmgrInfo lasts while its events fire, and counts the rows that are left of the batch. */
static Datum run_trigger(FunctionCallInfo fcinfo, Oid function) {
    TriggerData *event = CALLED_AS_TRIGGER(fcinfo) ? (TriggerData *)fcinfo->context : NULL;
    if (event && event->tg_trigger->tgisinternal && table_is_stored(event->tg_relation)) {
        intptr_t left = (intptr_t)fcinfo->flinfo->fn_extra;
        if (left <= 0) {
            scratch_begin();
            left = prepare(event, function);
            scratch_end();
        }
        fcinfo->flinfo->fn_extra = (void *)(left - 1);
    }
    return internals_original(function)(fcinfo);
}

static Datum check_insert(PG_FUNCTION_ARGS) { return run_trigger(fcinfo, F_RI_FKEY_CHECK_INS); }
static Datum cascade(PG_FUNCTION_ARGS) { return run_trigger(fcinfo, F_RI_FKEY_CASCADE_DEL); }
static Datum set_null(PG_FUNCTION_ARGS) { return run_trigger(fcinfo, F_RI_FKEY_SETNULL_DEL); }
static Datum check_delete(PG_FUNCTION_ARGS) { return run_trigger(fcinfo, F_RI_FKEY_NOACTION_DEL); }
static Datum restrict_delete(PG_FUNCTION_ARGS) { return run_trigger(fcinfo, F_RI_FKEY_RESTRICT_DEL); }

void foreign_keys_init(void) {
    builtin_replace(F_RI_FKEY_CHECK_INS, check_insert);
    builtin_replace(F_RI_FKEY_CASCADE_DEL, cascade);
    builtin_replace(F_RI_FKEY_SETNULL_DEL, set_null);
    builtin_replace(F_RI_FKEY_NOACTION_DEL, check_delete);
    builtin_replace(F_RI_FKEY_RESTRICT_DEL, restrict_delete);
}
