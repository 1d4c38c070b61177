/* Keeps copies of the deferred calls, and runs them in their order before the transaction commits in the store. */

#include "deferred_calls.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

typedef struct {
    FunctionCallInfo call;
    FmgrInfo function;
    Oid user;
    int security;
    SubTransactionId subtransaction;
} DeferredCall;

static List *calls;
static bool is_running;

bool deferred_calls_exist(void) { return calls != NIL; }

static void run_call(const DeferredCall *deferred) {
    if (!get_rel_name(DatumGetObjectId(deferred->call->args[0].value))) return;
    Oid user;
    int security;
    GetUserIdAndSecContext(&user, &security);
    SetUserIdAndSecContext(deferred->user, deferred->security | SECURITY_LOCAL_USERID_CHANGE);
    PushActiveSnapshot(GetTransactionSnapshot());
    FunctionCallInvoke(deferred->call);
    PopActiveSnapshot();
    SetUserIdAndSecContext(user, security);
}

static void on_transaction(XactEvent event, void *argument) {
    is_running = event == XACT_EVENT_PRE_COMMIT;
    foreach_ptr(DeferredCall, deferred, is_running ? calls : NIL) run_call(deferred);
    calls = NIL;
}

/* A savepoint's rollback has released the locks of its calls. */
static void on_subtransaction(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument) {
    while (event == SUBXACT_EVENT_ABORT_SUB && calls && ((DeferredCall *)llast(calls))->subtransaction >= own)
        calls = list_delete_last(calls);
}

static Datum copy_argument(FunctionCallInfo call, int number) {
    int16 length;
    bool is_by_value;
    get_typlenbyval(get_fn_expr_argtype(call->flinfo, number), &length, &is_by_value);
    Datum value = call->args[number].value;
    return length == -1 ? PointerGetDatum(PG_DETOAST_DATUM_COPY(value)) : datumCopy(value, is_by_value, length);
}

bool deferred_calls_add(FunctionCallInfo call) {
    static bool has_callbacks;
    if (is_running) return false;
    if (!has_callbacks) {
        /* Later callbacks run first, so this one precedes all that the library has registered at its start. */
        RegisterXactCallback(on_transaction, NULL);
        RegisterSubXactCallback(on_subtransaction, NULL);
        has_callbacks = true;
    }
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    DeferredCall *deferred = palloc_object(DeferredCall);
    deferred->subtransaction = GetCurrentSubTransactionId();
    GetUserIdAndSecContext(&deferred->user, &deferred->security);
    fmgr_info_copy(&deferred->function, call->flinfo, TopTransactionContext);
    deferred->function.fn_expr = copyObject(call->flinfo->fn_expr);
    deferred->call = palloc(SizeForFunctionCallInfo(call->nargs));
    InitFunctionCallInfoData(*deferred->call, &deferred->function, call->nargs, call->fncollation, NULL, NULL);
    for (int i = 0; i < call->nargs; i++) {
        bool is_null = call->args[i].isnull;
        deferred->call->args[i] = (NullableDatum){is_null ? 0 : copy_argument(call, i), is_null};
    }
    calls = lappend(calls, deferred);
    MemoryContextSwitchTo(caller);
    return true;
}
