/* Captures changes as text. The writer has the catalog that belongs to its rows, so no reader decodes the past. */

#include "capture.h"

#include "../base/builtins.h"
#include "../transaction/long_handles.h"
#include "../transaction/statement.h"
#include "outbox.h"
#include "publications.h"
#include "slots.h"
#include "styles.h"

#include "access/detoast.h"
#include "access/table.h"
#include "catalog/objectaccess.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "replication/logicalproto.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/pg_lsn.h"

/* A reader needs an item, and a little more, in one of PostgreSQL's buffers. Those end at 1 GiB. */
enum { ITEM_BYTES_MAX = 1023 << 20 };

static object_access_hook_type next_access_hook;

static void describe(PublishedTable *published) {
    if (published->described_in == outbox_edition()) return;
    StringInfo item = outbox_begin_item(ITEM_TABLE);
    pq_sendint32(item, published->oid);
    pq_sendbytes(item, published->description.data, published->description.len);
    outbox_add(item);
    published->described_in = outbox_edition();
}

static bool passes(const PublishedTable *published, ExprState *filter, TupleTableSlot *row) {
    if (!row || !filter) return row != NULL;
    published->context->ecxt_scantuple = row;
    return ExecQualAndReset(filter, published->context);
}

static bool is_of_identity(const PublishedTable *published, int position) {
    return published->has_full_identity ||
           bms_is_member(position + 1 - FirstLowInvalidHeapAttributeNumber, published->identity);
}

static bool changes_identity(const PublishedTable *published, TupleTableSlot *before, TupleTableSlot *after) {
    for (int i = 0; i < before->tts_nvalid && !published->has_full_identity; i++) {
        if (!is_of_identity(published, i)) continue;
        CompactAttribute *column = TupleDescCompactAttr(before->tts_tupleDescriptor, i);
        if (before->tts_isnull[i] || after->tts_isnull[i] ||
            !datum_image_eq(before->tts_values[i], after->tts_values[i], column->attbyval, column->attlen))
            return true;
    }
    return published->has_full_identity;
}

/* PostgreSQL may keep a value of up to toast_tuple_target in its row, and then sends it with each update. */
static bool is_left_out(const PublishedTable *published, Bytes former, int position, Datum value) {
    for (int i = 0; i < row_long_count(former); i++) {
        uint32 number;
        LongValue kept = row_long_value(former, i);
        if (kept.column == position && row_pointer_number((struct varlena *)DatumGetPointer(value), &number))
            return (int)kept.bytes > published->toast_target && is_same_id(kept.id, handle_at(number).value.id);
    }
    return false;
}

/* No reader could ever get past a larger change, so it is the writer who fails. */
static void require_room(const StringInfoData *item, const PublishedTable *published, Size bytes) {
    if (item->len + bytes <= ITEM_BYTES_MAX) return;
    ereport(
        ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
        errmsg("a change of \"%s\" is too large for logical replication", get_rel_name(published->oid)),
        errdetail("Its rows have over %d MiB as text, in which a bytea takes twice its size.", ITEM_BYTES_MAX >> 20),
        slots_want_all_tables()
            ? errhint("Drop the slots of wal2json and test_decoding, which get all tables.")
            : errhint("Leave the table or the column out of the publications, or drop the replication slots."));
}

static void add_text(StringInfo item, PublishedTable *published, int position, Datum value) {
    FmgrInfo *output = &published->outputs[position];
    if (output->fn_oid == F_BYTEAOUT) require_room(item, published, 2 * toast_raw_datum_size(value));
    char *text = OutputFunctionCall(output, value);
    int length = strlen(text);
    require_room(item, published, length);
    pq_sendbyte(item, LOGICALREP_COLUMN_TEXT);
    pq_sendint32(item, length);
    pq_sendbytes(item, text, length);
}

/* An old row has only its identity. A new one leaves out the long values that it has from `former`, unless they are
 * of its key: then no old row need come with it.
 */
static void add_row(StringInfo item, PublishedTable *published, TupleTableSlot *row, bool is_old, Bytes former) {
    pq_sendint16(item, row ? row->tts_nvalid : 0);
    for (int i = 0; row && i < row->tts_nvalid; i++) {
        if (row->tts_isnull[i] || !published->outputs[i].fn_addr || (is_old && !is_of_identity(published, i))) {
            pq_sendbyte(item, LOGICALREP_COLUMN_NULL);
        } else if (is_left_out(published, former, i, row->tts_values[i]) &&
                   (published->has_full_identity || !is_of_identity(published, i))) {
            pq_sendbyte(item, LOGICALREP_COLUMN_UNCHANGED);
        } else {
            add_text(item, published, i, row->tts_values[i]);
        }
    }
}

static StringInfo item_of(PublishedTable *published, ItemKind kind, Relation table, Bytes former,
                          TupleTableSlot *after) {
    TupleTableSlot *before = former.data ? row_slot(table, former) : NULL;
    if (before) slot_getallattrs(before);
    if (after) slot_getallattrs(after);
    StringInfo item = outbox_begin_item(kind);
    pq_sendint32(item, published->oid);
    bool crosses_filter = false;
    foreach_ptr(ExprState, filter, published->filters) {
        bool applies = list_nth_int(published->each_actions, foreach_current_index(filter)) & 1 << kind;
        bool has_old = applies && passes(published, filter, before);
        bool has_new = applies && passes(published, filter, after);
        pq_sendbyte(item, (has_old ? MATCH_OLD : 0) | (has_new ? MATCH_NEW : 0));
        crosses_filter |= has_old != has_new;
    }
    bool shows_old = before && (!after || changes_identity(published, before, after));
    pq_sendbyte(item, shows_old);
    add_row(item, published, shows_old || crosses_filter ? before : NULL, true, NO_BYTES);
    add_row(item, published, after, false, crosses_filter ? NO_BYTES : former);
    return item;
}

static void add_change(PublishedTable *published, ItemKind kind, Relation table, Bytes former, TupleTableSlot *next) {
    Style style = style_set(style_of_feed());
    PG_TRY();
    {
        outbox_add(item_of(published, kind, table, former, next));
    }
    PG_FINALLY();
    {
        style_set(style);
    }
    PG_END_TRY();
}

/* Returns the level of settings that the caller has to end. */
static int fix_names(void) {
    int level = NewGUCNestLevel();
    RestrictSearchPath();
    set_config_option("lc_monetary", NULL, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
    return level;
}

void capture_change(Relation table, Bytes former, TupleTableSlot *next) {
    if (!slots_are_listening()) return;
    PublishedTable *published = published_table(table);
    ItemKind kind = !former.data ? ITEM_INSERT : next ? ITEM_UPDATE : ITEM_DELETE;
    if (!(published->actions & 1 << kind)) return;
    scratch_begin();
    describe(published);
    int level = published->depends_on_names ? fix_names() : 0;
    add_change(published, kind, table, former, next);
    if (level > 0) AtEOXact_GUC(true, level);
    scratch_end();
}

/* A subscriber needs all tables of a statement together, since they may refer to each other. */
void capture_truncation(void) {
    List *tables = current_statement->truncated;
    current_statement->truncated = NIL;
    if (!tables || !slots_are_listening()) return;
    TruncateStmt *statement = castNode(TruncateStmt, current_statement->utility);
    StringInfo item = outbox_begin_item(ITEM_TRUNCATE);
    pq_sendbyte(item, (statement->behavior == DROP_CASCADE ? TRUNCATE_CASCADES : 0) |
                          (statement->restart_seqs ? TRUNCATE_RESTARTS : 0));
    int empty_bytes = item->len;
    foreach_oid(oid, tables) {
        /* A name may have come to mean another table while the statement waited for its lock. */
        if (!CheckRelationOidLockedByMe(oid, AccessExclusiveLock, false)) continue;
        Relation table = table_open(oid, NoLock);
        PublishedTable *published = published_table(table);
        table_close(table, NoLock);
        if (!(published->actions & 1 << ITEM_TRUNCATE)) continue;
        describe(published);
        pq_sendint32(item, oid);
    }
    if (item->len > empty_bytes) outbox_add(item);
}

static void on_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument) {
    if (next_access_hook) next_access_hook(access, catalog, object, part, argument);
    if (access != OAT_TRUNCATE || !statement_is(T_TruncateStmt)) return;
    MemoryContext caller = MemoryContextSwitchTo(current_statement->memory);
    current_statement->truncated = list_append_unique_oid(current_statement->truncated, object);
    MemoryContextSwitchTo(caller);
}

static Datum emit_message(PG_FUNCTION_ARGS) {
    char *prefix = TextDatumGetCString(PG_GETARG_DATUM(1));
    bytea *content = PG_GETARG_BYTEA_PP(2);
    StringInfo item = outbox_begin_item(ITEM_MESSAGE);
    pq_sendbyte(item, PG_GETARG_BOOL(0));
    pq_sendbytes(item, prefix, strlen(prefix) + 1);
    pq_sendbytes(item, VARDATA_ANY(content), VARSIZE_ANY_EXHDR(content));
    if (slots_are_listening()) {
        if (!PG_GETARG_BOOL(0)) PG_RETURN_LSN(lsn_behind(outbox_commit_alone(item)));
        outbox_add(item);
    }
    PG_RETURN_LSN(lsn_behind(moments_last_seen()));
}

void capture_init(void) {
    next_access_hook = object_access_hook;
    object_access_hook = on_object_access;
    builtin_replace(F_PG_LOGICAL_EMIT_MESSAGE_BOOL_TEXT_TEXT_BOOL, emit_message);
    builtin_replace(F_PG_LOGICAL_EMIT_MESSAGE_BOOL_TEXT_BYTEA_BOOL, emit_message);
}
