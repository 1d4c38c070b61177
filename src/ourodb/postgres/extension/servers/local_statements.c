/* Reads pg_stat_statements through its own functions, since its structures are private.
 *
 * Those functions look up their result's type and the caller's rights in the catalog, and convert texts to the caller's
 * encoding. A worker without a database can do none of that. So we replace these imports of the library. During our
 * calls the replacements answer by themselves, and otherwise they call PostgreSQL.
 */

#include "local_statements.h"

#include "../base/imports.h"
#include "funcapi.h"

#include "mb/pg_wchar.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

#define LIBRARY "pg_stat_statements"

typedef struct {
    TupleDesc columns;
    StatementReceiver receive;
    void *state;
    int encoding; /* That of the text which the library has last converted. */
} Call;

static Call *own_call;

static bool on_rights(Oid member, Oid role) { return own_call || has_privs_of_role(member, role); }

static void on_result(FunctionCallInfo fcinfo, bits32 flags) {
    if (own_call) ((ReturnSetInfo *)fcinfo->resultinfo)->setDesc = own_call->columns;
    else InitMaterializedSRF(fcinfo, flags);
}

static TypeFuncClass on_result_type(FunctionCallInfo fcinfo, Oid *type, TupleDesc *columns) {
    if (!own_call) return get_call_result_type(fcinfo, type, columns);
    *columns = own_call->columns;
    return TYPEFUNC_COMPOSITE;
}

static char *on_text(const char *text, int length, int encoding) {
    if (!own_call) return pg_any_to_server(text, length, encoding);
    own_call->encoding = encoding;
    return (char *)text;
}

static void on_row(Tuplestorestate *result, TupleDesc columns, const Datum *values, const bool *nulls) {
    if (own_call) own_call->receive(values, nulls, own_call->encoding, own_call->state);
    else tuplestore_putvalues(result, columns, values, nulls);
}

/* The library defines its settings only if it is preloaded. A placeholder has an operator's value without it. */
bool local_statements_exist(void) {
    return GetConfigOption(LIBRARY ".max", true, false) &&
           !(GetConfigOptionFlags(LIBRARY ".max", true) & GUC_CUSTOM_PLACEHOLDER);
}

static PGFunction function_named(const char *name) {
    static bool has_replaced;
    void *function = load_external_function(LIBRARY, name, true, NULL);
    if (!has_replaced) {
        import_replace_in_library(function, "has_privs_of_role", (pg_funcptr_t)on_rights);
        import_replace_in_library(function, "InitMaterializedSRF", (pg_funcptr_t)on_result);
        import_replace_in_library(function, "get_call_result_type", (pg_funcptr_t)on_result_type);
        import_replace_in_library(function, "pg_any_to_server", (pg_funcptr_t)on_text);
        import_replace_in_library(function, "tuplestore_putvalues", (pg_funcptr_t)on_row);
    }
    has_replaced = true;
    return (PGFunction)function;
}

static Datum call_without_catalog(const char *name, bool argument, Call *call) {
    PGFunction function = function_named(name);
    LOCAL_FCINFO(fcinfo, 1);
    ReturnSetInfo result = {.type = T_ReturnSetInfo};
    InitFunctionCallInfoData(*fcinfo, NULL, 1, InvalidOid, NULL, (Node *)&result);
    fcinfo->args[0] = (NullableDatum){BoolGetDatum(argument), false};
    volatile Datum value = 0;
    own_call = call;
    PG_TRY();
    {
        value = function(fcinfo);
    }
    PG_FINALLY();
    {
        own_call = NULL;
    }
    PG_END_TRY();
    return value;
}

/* The library checks only the number of these columns. */
void local_statements_read(bool has_texts, StatementReceiver receive, void *state) {
    Call call = {.columns = CreateTemplateTupleDesc(STATEMENT_KEY_COLUMNS + STATEMENT_VALUES), receive, state};
    call_without_catalog(LIBRARY "_1_12", has_texts, &call);
}

/* A timestamp lies in a tuple as a bigint does. */
void local_statements_read_info(int64 *eviction_count, TimestampTz *reset_at) {
    Call call = {.columns = CreateTemplateTupleDesc(2)};
    TupleDescInitBuiltinEntry(call.columns, 1, "dealloc", INT8OID, -1, 0);
    TupleDescInitBuiltinEntry(call.columns, 2, "stats_reset", INT8OID, -1, 0);
    HeapTupleHeader header = DatumGetHeapTupleHeader(call_without_catalog(LIBRARY "_info", false, &call));
    HeapTupleData tuple = {.t_len = HeapTupleHeaderGetDatumLength(header), .t_data = header};
    Datum values[2];
    heap_deform_tuple(&tuple, call.columns, values, (bool[2]){0});
    *eviction_count = DatumGetInt64(values[0]);
    *reset_at = DatumGetTimestampTz(values[1]);
}

TimestampTz local_statements_reset(StatementsReset reset) {
    return DatumGetTimestampTz(DirectFunctionCall4(function_named(LIBRARY "_reset_1_11"), ObjectIdGetDatum(reset.user),
                                                   ObjectIdGetDatum(reset.database), Int64GetDatum(reset.query),
                                                   BoolGetDatum(reset.is_of_extremes)));
}
