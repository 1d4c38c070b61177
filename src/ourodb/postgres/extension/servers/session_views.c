/* Replaces the built-in functions that describe sessions.
 *
 * PostgreSQL's own functions still format each session, and mask what the user may not see. For that, the session takes
 * the place of the first entry in the backend's private copy of the local sessions. Only what these functions look up
 * in shared memory is filled in afterwards.
 */

#include "session_views.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/internals.h"
#include "../base/process_ids.h"
#include "funcapi.h"
#include "sessions.h"
#include "table_counters.h"

#include "catalog/pg_authid.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"

/* Columns of pg_stat_get_activity. The other functions that return rows have the process id first. */
enum { COLUMN_PID = 1, COLUMN_WAIT_TYPE = 6, COLUMN_WAIT_EVENT = 7, COLUMN_BACKEND_TYPE = 17, COLUMN_LEADER = 29 };

static PGFunction original_of(FunctionCallInfo call) {
    PGFunction original = internals_original(call->flinfo->fn_oid);
    if (!original) refuse("an alias of this function", "Call the built-in function.");
    return original;
}

/* Calls PostgreSQL's own function with another argument, through a copy of the call's FunctionCallInfo. The executor
 * fills in a constant argument only once, so overwriting it in place would corrupt the later calls.
 */
static Datum call_with(PGFunction original, FunctionCallInfo call, Datum argument, void *result) {
    LOCAL_FCINFO(copy, 1);
    InitFunctionCallInfoData(*copy, call->flinfo, 1, call->fncollation, call->context, result);
    copy->args[0] = (NullableDatum){argument, false};
    Datum value = original(copy);
    call->isnull = copy->isnull;
    return value;
}

/* Calls one of PostgreSQL's functions on a session of any server. For the call, that session replaces the first entry
 * in this backend's private copy of the local sessions.
 */
static Datum call_on_session(const ClusterSession *session, PGFunction original, FunctionCallInfo call, Datum argument,
                             void *result) {
    LocalPgBackendStatus *first = pgstat_get_local_beentry_by_index(1), saved = *first;
    volatile Datum value = 0;
    *first = session->entry;
    first->proc_number = saved.proc_number;
    PG_TRY();
    {
        value = call_with(original, call, argument, result);
    }
    PG_FINALLY();
    {
        *first = saved;
    }
    PG_END_TRY();
    return value;
}

static bool may_see(const ClusterSession *session) {
    return has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_STATS) ||
           has_privs_of_role(GetUserId(), session->entry.backendStatus.st_userid);
}

static void set_text(TupleTableSlot *row, int column, const char *text) {
    if (text[0] == '\0') return;
    row->tts_values[column] = CStringGetTextDatum(text);
    row->tts_isnull[column] = false;
}

static void complete_activity(TupleTableSlot *row, const ClusterSession *session) {
    set_text(row, COLUMN_WAIT_TYPE, session->wait_type);
    set_text(row, COLUMN_WAIT_EVENT, session->wait_event);
    set_text(row, COLUMN_BACKEND_TYPE, session->worker_type);
    row->tts_values[COLUMN_LEADER] = Int32GetDatum(session->leader);
    row->tts_isnull[COLUMN_LEADER] = session->leader == 0;
}

/* Has PostgreSQL's own function format a session of any server, and adds that row to the call's result. The session
 * stands in for the first local one during the call, so only the function's first row can be the session's. If that row
 * has another process id, the function has skipped the session, and nothing is added.
 */
static void add_row(const ClusterSession *session, PGFunction original, FunctionCallInfo call, Datum argument) {
    ReturnSetInfo *result = (ReturnSetInfo *)call->resultinfo, single = *result;
    ExprContext scratch = *result->econtext;
    scratch.ecxt_per_query_memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB row", ALLOCSET_DEFAULT_SIZES);
    single.econtext = &scratch;
    MemoryContext caller = MemoryContextSwitchTo(scratch.ecxt_per_query_memory);
    call_on_session(session, original, call, argument, &single);
    TupleTableSlot *row = MakeSingleTupleTableSlot(single.setDesc, &TTSOpsMinimalTuple);
    if (tuplestore_gettupleslot(single.setResult, true, false, row)) {
        slot_getallattrs(row);
        bool is_activity = original == pg_stat_get_activity;
        if (is_activity && may_see(session)) complete_activity(row, session);
        if (DatumGetInt32(row->tts_values[is_activity ? COLUMN_PID : 0]) == session->entry.backendStatus.st_procpid)
            tuplestore_putvalues(result->setResult, result->setDesc, row->tts_values, row->tts_isnull);
    }
    ExecDropSingleTupleTableSlot(row);
    tuplestore_end(single.setResult);
    MemoryContextSwitchTo(caller);
    MemoryContextDelete(scratch.ecxt_per_query_memory);
}

static Datum get_activity(PG_FUNCTION_ARGS) {
    if (local_views) return pg_stat_get_activity(fcinfo);
    int32 wanted = PG_ARGISNULL(0) ? -1 : PG_GETARG_INT32(0);
    InitMaterializedSRF(fcinfo, 0);
    List *sessions = sessions_of_cluster();
    foreach_ptr(ClusterSession, session, sessions) {
        int32 pid = session->entry.backendStatus.st_procpid;
        if (wanted == -1 || wanted == pid) add_row(session, pg_stat_get_activity, fcinfo, Int32GetDatum(pid));
    }
    return 0;
}

static Datum get_progress(PG_FUNCTION_ARGS) {
    /* PostgreSQL's own function runs even if its rows are discarded below: it sets up the result, and rejects an
     * invalid command name.
     */
    pg_stat_get_progress_info(fcinfo);
    if (local_views) return 0;
    tuplestore_clear(((ReturnSetInfo *)fcinfo->resultinfo)->setResult);
    List *sessions = sessions_of_cluster();
    foreach_ptr(ClusterSession, session, sessions) {
        if (session->entry.backendStatus.st_progress_command != PROGRESS_COMMAND_INVALID)
            add_row(session, pg_stat_get_progress_info, fcinfo, PG_GETARG_DATUM(0));
    }
    return 0;
}

static Datum count_backends(PG_FUNCTION_ARGS) {
    if (local_views) return pg_stat_get_db_numbackends(fcinfo);
    int32 count = 0;
    List *sessions = sessions_of_cluster();
    foreach_ptr(ClusterSession, session, sessions)
        count += session->entry.backendStatus.st_databaseid == PG_GETARG_OID(0);
    PG_RETURN_INT32(count);
}

static Datum list_backend_numbers(PG_FUNCTION_ARGS) {
    if (local_views) return pg_stat_get_backend_idset(fcinfo);
    if (SRF_IS_FIRSTCALL()) SRF_FIRSTCALL_INIT();
    FuncCallContext *calls = SRF_PERCALL_SETUP();
    List *sessions = sessions_of_cluster();
    if ((int)calls->call_cntr >= list_length(sessions)) SRF_RETURN_DONE(calls);
    ClusterSession *session = list_nth(sessions, calls->call_cntr);
    SRF_RETURN_NEXT(calls, Int32GetDatum(session->entry.proc_number));
}

/* Replaces the pg_stat_get_backend_* functions that take a backend's number, which here may name a session of any
 * server. For an unknown number, PostgreSQL's own function gives its usual answer for a missing backend.
 */
static Datum describe_backend(PG_FUNCTION_ARGS) {
    PGFunction original = original_of(fcinfo);
    if (local_views) return original(fcinfo);
    List *sessions = sessions_of_cluster();
    foreach_ptr(ClusterSession, session, sessions) {
        if (session->entry.proc_number != PG_GETARG_INT32(0)) continue;
        const char *wait = "";
        if (original == pg_stat_get_backend_wait_event_type) wait = session->wait_type;
        if (original == pg_stat_get_backend_wait_event) wait = session->wait_event;
        if (wait[0] != '\0' && may_see(session)) return CStringGetTextDatum(wait);
        Datum first = Int32GetDatum(pgstat_get_local_beentry_by_index(1)->proc_number);
        return call_on_session(session, original, fcinfo, first, fcinfo->resultinfo);
    }
    return call_with(original, fcinfo, Int32GetDatum(INVALID_PROC_NUMBER), fcinfo->resultinfo);
}

/* Wraps the functions for a backend's I/O and WAL statistics. These concern only local files, which hold no user rows,
 * so no other server is asked. A cluster-wide id of this server's process is translated to the local id.
 */
static Datum call_with_local_pid(PG_FUNCTION_ARGS) {
    int32 pid = PG_GETARG_INT32(0);
    if (server_of_pid(pid) == server_number) pid = local_pid(pid);
    return call_with(original_of(fcinfo), fcinfo, Int32GetDatum(pid), fcinfo->resultinfo);
}

static Datum clear_snapshot(PG_FUNCTION_ARGS) {
    sessions_clear_snapshot();
    table_counters_clear_snapshot();
    return pg_stat_clear_snapshot(fcinfo);
}

void session_views_init(void) {
    builtin_replace(F_PG_STAT_GET_ACTIVITY, get_activity);
    builtin_replace(F_PG_STAT_GET_PROGRESS_INFO, get_progress);
    builtin_replace(F_PG_STAT_GET_DB_NUMBACKENDS, count_backends);
    builtin_replace(F_PG_STAT_CLEAR_SNAPSHOT, clear_snapshot);
    builtin_replace(F_PG_STAT_GET_BACKEND_IDSET, list_backend_numbers);
    builtin_replace(F_PG_STAT_GET_BACKEND_PID, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_DBID, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_USERID, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_SUBXACT, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_ACTIVITY, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_WAIT_EVENT_TYPE, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_WAIT_EVENT, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_ACTIVITY_START, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_XACT_START, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_START, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_CLIENT_ADDR, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_CLIENT_PORT, describe_backend);
    builtin_replace(F_PG_STAT_GET_BACKEND_IO, call_with_local_pid);
    builtin_replace(F_PG_STAT_GET_BACKEND_WAL, call_with_local_pid);
    builtin_replace(F_PG_STAT_RESET_BACKEND_STATS, call_with_local_pid);
}
