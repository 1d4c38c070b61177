/* Replaces the built-in functions that would work on the local log. */

#include "slot_functions.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/process_ids.h"
#include "../format/rows.h"
#include "funcapi.h"
#include "plugins.h"
#include "reader.h"

#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "replication/slot.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc_tables.h"
#include "utils/pg_lsn.h"

Slot slot_wanted(const char *name, Plugin plugin, bool is_temporary, bool has_two_phases) {
    if (has_two_phases) refuse("two-phase replication slots", "Leave the option out: no transaction is prepared.");
    ReplicationSlotValidateName(name, ERROR);
    Slot slot = {.is_temporary = is_temporary, .plugin = plugin};
    namestrcpy(&slot.name, name);
    return slot;
}

/* Returns the first argument, after checking that the user may use slots. */
static const char *slot_name(FunctionCallInfo fcinfo) {
    CheckSlotPermissions();
    if (PG_ARGISNULL(0)) ereport(ERROR, errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("slot name must not be null"));
    return NameStr(*PG_GETARG_NAME(0));
}

static Datum name_and_lsn(FunctionCallInfo fcinfo, Datum name, XLogRecPtr lsn) {
    TupleDesc columns;
    get_call_result_type(fcinfo, NULL, &columns);
    return HeapTupleGetDatum(heap_form_tuple(columns, (Datum[]){name, LSNGetDatum(lsn)}, (bool[2]){0}));
}

static Datum create(PG_FUNCTION_ARGS) {
    const char *name = slot_name(fcinfo);
    Slot slot = slot_wanted(name, plugin_named(NameStr(*PG_GETARG_NAME(1))), PG_GETARG_BOOL(2), PG_GETARG_BOOL(3));
    slot.fails_over = PG_GETARG_BOOL(4);
    return name_and_lsn(fcinfo, PG_GETARG_DATUM(0), slot_create(slot, NULL).confirmed);
}

static Datum copy(PG_FUNCTION_ARGS) {
    const char *source = slot_name(fcinfo);
    Slot original = slot_read_active(source);
    Plugin plugin = PG_NARGS() > 3 ? plugin_named(NameStr(*PG_GETARG_NAME(3))) : original.plugin;
    bool is_temporary = PG_NARGS() > 2 ? PG_GETARG_BOOL(2) : original.is_temporary;
    Slot slot = slot_wanted(NameStr(*PG_GETARG_NAME(1)), plugin, is_temporary, false);
    return name_and_lsn(fcinfo, PG_GETARG_DATUM(1), slot_create(slot, source).confirmed);
}

static Datum drop(PG_FUNCTION_ARGS) {
    slot_drop(slot_name(fcinfo), false);
    PG_RETURN_VOID();
}

static XLogRecPtr move_on(const Slot *slot, void *target) {
    XLogRecPtr lsn = *(XLogRecPtr *)target;
    if (lsn < slot->confirmed)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("cannot advance replication slot to %X/%X, minimum is %X/%X", LSN_FORMAT_ARGS(lsn),
                       LSN_FORMAT_ARGS(slot->confirmed)));
    return lsn;
}

static Datum advance(PG_FUNCTION_ARGS) {
    XLogRecPtr now = lsn_behind(moment_durable()), target = Min(PG_GETARG_LSN(1), now);
    slot_use(slot_name(fcinfo), move_on, &target);
    return name_and_lsn(fcinfo, PG_GETARG_DATUM(0), target);
}

static void add_result(void *result, XLogRecPtr lsn, TransactionId xid, Bytes message) {
    CHECK_FOR_INTERRUPTS();
    if (!message.data) return;
    Datum values[] = {LSNGetDatum(lsn), TransactionIdGetDatum(xid),
                      PointerGetDatum(cstring_to_text_with_len(message.data, message.length))};
    tuplestore_putvalues(((ReturnSetInfo *)result)->setResult, ((ReturnSetInfo *)result)->setDesc, values,
                         (bool[3]){0});
}

static List *options_in(FunctionCallInfo fcinfo) {
    Datum *words;
    int count = 0;
    if (!PG_ARGISNULL(3)) deconstruct_array_builtin(PG_GETARG_ARRAYTYPE_P(3), TEXTOID, &words, NULL, &count);
    if (count % 2 != 0)
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("array must have even number of elements"));
    List *options = NIL;
    for (int i = 0; i < count; i += 2) {
        Node *value = (Node *)makeString(TextDatumGetCString(words[i + 1]));
        options = lappend(options, makeDefElem(TextDatumGetCString(words[i]), value, -1));
    }
    return options;
}

pg_noreturn static void refuse_text(const Slot *slot) {
    refuse("changes as text",
           psprintf("The output of %s is binary: use pg_logical_slot_get_binary_changes.", plugin_name(slot->plugin)));
}

static XLogRecPtr read_changes(const Slot *slot, void *call) {
    FunctionCallInfo fcinfo = call;
    InitMaterializedSRF(fcinfo, 0);
    ReturnSetInfo *result = (ReturnSetInfo *)fcinfo->resultinfo;
    Oid function = fcinfo->flinfo->fn_oid;
    bool wants_text = function == F_PG_LOGICAL_SLOT_GET_CHANGES || function == F_PG_LOGICAL_SLOT_PEEK_CHANGES;
    if (wants_text && slot->plugin == PLUGIN_PGOUTPUT) refuse_text(slot);
    PluginOutput output = plugin_open(slot->plugin, options_in(fcinfo), add_result, result);
    if (wants_text && output.decoder->is_binary) refuse_text(slot);
    FeedReader *reader = reader_open(NameStr(slot->name), time_before(slot->confirmed));
    Moment now = moment_durable();
    reader_aim(reader, PG_ARGISNULL(1) || PG_GETARG_LSN(1) == 0 ? now : Min(now, time_before(PG_GETARG_LSN(1))));
    int64 most = PG_ARGISNULL(2) || PG_GETARG_INT32(2) <= 0 ? PG_INT64_MAX : PG_GETARG_INT32(2);
    scratch_begin();
    for (List *records; tuplestore_tuple_count(result->setResult) < most && (records = reader_next(reader));) {
        plugin_send(output, records);
        MemoryContextReset(CurrentMemoryContext);
    }
    scratch_end();
    bool consumes = function == F_PG_LOGICAL_SLOT_GET_CHANGES || function == F_PG_LOGICAL_SLOT_GET_BINARY_CHANGES;
    return consumes ? lsn_behind(reader->position) : InvalidXLogRecPtr;
}

static Datum changes(PG_FUNCTION_ARGS) {
    slot_use(slot_name(fcinfo), read_changes, fcinfo);
    return 0;
}

/* The text of a column of pg_replication_slots, or NULL. */
static const char *shown(const Slot *slot, const char *column) {
    const char *const columns[][2] = {
        {"slot_name", NameStr(slot->name)},
        {"plugin", plugin_name(slot->plugin)},
        {"slot_type", "logical"},
        {"datoid", psprintf("%u", slot->database)},
        {"temporary", slot->is_temporary ? "t" : "f"},
        {"active", slot->pid != 0 ? "t" : "f"},
        {"active_pid", slot->pid != 0 ? psprintf("%d", slot->pid) : NULL},
        {"restart_lsn", slot->is_lost ? NULL : lsn_text(slot->restart)},
        {"confirmed_flush_lsn", slot->is_ready ? lsn_text(slot->confirmed) : NULL},
        {"wal_status", slot->is_lost ? "lost" : "reserved"},
        {"two_phase", "f"},
        {"inactive_since", slot->pid != 0 ? NULL : pstrdup(timestamptz_to_str(slot->saved))},
        {"conflicting", "f"},
        {"invalidation_reason", slot->is_lost ? "wal_removed" : NULL},
        {"failover", slot->fails_over ? "t" : "f"},
        {"synced", "f"},
    };
    for (size_t i = 0; i < lengthof(columns); i++) {
        if (strcmp(columns[i][0], column) == 0) return columns[i][1];
    }
    return NULL;
}

static Datum list_slots(PG_FUNCTION_ARGS) {
    InitMaterializedSRF(fcinfo, 0);
    ReturnSetInfo *result = (ReturnSetInfo *)fcinfo->resultinfo;
    AttInMetadata *inputs = TupleDescGetAttInMetadata(CreateTupleDescCopy(result->setDesc));
    char **texts = palloc_array(char *, result->setDesc->natts);
    foreach_ptr(Slot, slot, slots_read()) {
        for (int i = 0; i < result->setDesc->natts; i++)
            texts[i] = (char *)shown(slot, NameStr(TupleDescAttr(result->setDesc, i)->attname));
        tuplestore_puttuple(result->setResult, BuildTupleFromCStrings(inputs, texts));
    }
    return 0;
}

static Datum current_lsn(PG_FUNCTION_ARGS) { PG_RETURN_LSN(lsn_behind(moment_durable())); }

static const char *show_level(void) { return "logical"; }

void slot_functions_init(void) {
    ((struct config_enum *)find_option("wal_level", false, false, FATAL))->show_hook = show_level;
    builtin_replace(F_PG_CREATE_LOGICAL_REPLICATION_SLOT, create);
    builtin_replace(F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME_BOOL_NAME, copy);
    builtin_replace(F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME_BOOL, copy);
    builtin_replace(F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME, copy);
    builtin_replace(F_PG_DROP_REPLICATION_SLOT, drop);
    builtin_replace(F_PG_REPLICATION_SLOT_ADVANCE, advance);
    builtin_replace(F_PG_GET_REPLICATION_SLOTS, list_slots);
    builtin_replace(F_PG_LOGICAL_SLOT_GET_BINARY_CHANGES, changes);
    builtin_replace(F_PG_LOGICAL_SLOT_PEEK_BINARY_CHANGES, changes);
    builtin_replace(F_PG_LOGICAL_SLOT_GET_CHANGES, changes);
    builtin_replace(F_PG_LOGICAL_SLOT_PEEK_CHANGES, changes);
    builtin_replace(F_PG_CURRENT_WAL_LSN, current_lsn);
    builtin_replace(F_PG_CURRENT_WAL_FLUSH_LSN, current_lsn);
    builtin_replace(F_PG_CURRENT_WAL_INSERT_LSN, current_lsn);
}
