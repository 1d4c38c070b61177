/* Ends the timestamp that a statement's nested queries share, whenever the statement has looked outside.
 *
 * A function that commits through dblink on another server must find that row with its next query. So must one that
 * has slept, or has seen in pg_stat_activity that a transaction is over. PostgreSQL does all its waiting in epoll_wait,
 * also for postgres_fdw, and ends a PROGRAM with pclose. The gateway's reads use neither. Untrusted languages and users
 * of libpq can reach the network without PostgreSQL, so the queries inside their functions share no timestamp.
 */

#include "postgres.h"

#include "outside_calls.h"

#include <sys/epoll.h>

#include "../base/gateway.h"
#include "../base/imports.h"
#include "library_imports.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "fmgr.h"
#include "storage/lock.h"
#include "utils/syscache.h"
#include "utils/wait_event.h"

enum { UNKNOWN, STAYS_INSIDE, LOOKS_OUTSIDE };

static needs_fmgr_hook_type next_needs_hook;
static fmgr_hook_type next_call;

/* Backends take turns at a sequence's page by a lock on an object, and learn nothing from that wait. */
static int await_events(int set, struct epoll_event *events, int count_max, int timeout_ms) {
    uint32 event = *my_wait_event_info;
    if (event == WAIT_EVENT_CLIENT_READ || event == WAIT_EVENT_CLIENT_WRITE) moments_note_wait_for_client();
    else if (event != (PG_WAIT_LOCK | LOCKTAG_OBJECT)) gateway_expire_timestamp();
    return epoll_wait(set, events, count_max, timeout_ms);
}

static int await_program(FILE *pipe) {
    gateway_expire_timestamp();
    return pclose(pipe);
}

static bool is_untrusted(Oid oid) {
    HeapTuple row = SearchSysCache1(LANGOID, ObjectIdGetDatum(oid));
    if (!row) return false;
    Form_pg_language language = (Form_pg_language)GETSTRUCT(row);
    bool result = language->lanispl && !language->lanpltrusted;
    ReleaseSysCache(row);
    return result;
}

static bool may_look_outside(Oid oid) {
    HeapTuple row = oid >= FirstNormalObjectId ? SearchSysCache1(PROCOID, ObjectIdGetDatum(oid)) : NULL;
    if (!row) return false;
    Form_pg_proc function = (Form_pg_proc)GETSTRUCT(row);
    bool result = function->provolatile == PROVOLATILE_VOLATILE &&
                  (function->prolang == ClanguageId ? library_uses_libpq(row) : is_untrusted(function->prolang));
    ReleaseSysCache(row);
    return result;
}

static bool needs_hook(Oid function) { return next_needs_hook(function) || may_look_outside(function); }

/* No other hook of ours uses the state. */
static void on_call(FmgrHookEventType event, FmgrInfo *function, Datum *state) {
    next_call(event, function, state);
    if (*state == UNKNOWN) *state = may_look_outside(function->fn_oid) ? LOOKS_OUTSIDE : STAYS_INSIDE;
    if (*state == LOOKS_OUTSIDE) gateway_count_outside_calls(event == FHET_START ? +1 : -1);
}

void outside_calls_init(void) {
    import_replace("epoll_wait", (pg_funcptr_t)await_events);
    import_replace("pclose", (pg_funcptr_t)await_program);
    next_needs_hook = needs_fmgr_hook;
    next_call = fmgr_hook;
    needs_fmgr_hook = needs_hook;
    fmgr_hook = on_call;
}
