/* Carries out the lock requests of one *origin*: a backend of any server (kv/gateway/servers/lock_proxies.py).
 *
 * It holds the locks for its session, and waits for each in a savepoint, since an abort would end them all. A newer
 * request raises a signal, which cancels the wait. On the origin's own server it is a member of the origin's lock
 * group. So all waiting happens here, where it can be given up, and the origin's own lock comes at once.
 */

#include "lock_proxy.h"

#include "../base/gateway.h"
#include "../base/moments.h"
#include "../base/servers.h"
#include "../base/workers.h"
#include "../feed/slots.h"
#include "../transaction/ddl_barrier.h"
#include "../transaction/lock_broadcasts.h"
#include "replay_delay.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "tcop/tcopprot.h"
#include "utils/backend_status.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/resowner.h"

enum { IDLE_MS = 60 * 1000 };

static List *wanted; /* The origin's list of LockRequest. */
static List *held;   /* The requests whose locks this proxy holds. */
static bool is_beside_origin;
static volatile sig_atomic_t has_news;
static volatile sig_atomic_t may_cancel;

static void on_news(SIGNAL_ARGS) {
    has_news = true;
    if (may_cancel) StatementCancelHandler(postgres_signal_arg);
}

/* Decodes a requested lock. CREATE DATABASE's ShareLock on its template becomes a mode that conflicts with itself, so
 * that only one lock proxy holds it at a time. The applier, which replays DDL here, may have to connect to the
 * template. It gets past a proxy's lock by joining that proxy's lock group, and it can join only one.
 */
static LockRequest request_in(Bytes cell) {
    LockRequest request;
    bytes_require(cell, sizeof request, "lock");
    memcpy(&request, cell.data, sizeof request);
    bool is_database = request.tag.locktag_type == LOCKTAG_OBJECT && request.tag.locktag_field2 == DatabaseRelationId;
    if (is_database && request.tag.locktag_field4 == 0 && request.mode == ShareLock)
        request.mode = ShareRowExclusiveLock;
    return request;
}

static uint32 number_in(Bytes cell) {
    uint32 number;
    bytes_require(cell, sizeof number, "number");
    memcpy(&number, cell.data, sizeof number);
    return pg_ntoh32(number);
}

/* The numbers at the start of a lock request's first cell (protocol.LOCK_PROXY). */
enum { HEADER_ORIGIN, HEADER_NEW_COUNT, HEADER_DEADLOCK_TIMEOUT_MS, HEADER_FIELDS };

static uint32 header_field(const Reply *reply, int field) {
    return number_in(bytes_from(reply->cells[0], field * sizeof(uint32)));
}

/* Adopts the deadlock_timeout of the session for which this proxy takes locks. PostgreSQL aborts the waiter whose check
 * finds the deadlock, so the proxy must check when that session would, for the victim to be the same.
 */
static void set_deadlock_timeout(const Reply *reply) {
    uint32 timeout_ms = header_field(reply, HEADER_DEADLOCK_TIMEOUT_MS);
    SetConfigOption("deadlock_timeout", timeout_ms > 0 ? psprintf("%u", timeout_ms) : NULL, PGC_SUSET, PGC_S_SESSION);
}

static void append(List **list, LockRequest request) {
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    *list = lappend(*list, memcpy(palloc_object(LockRequest), &request, sizeof request));
    MemoryContextSwitchTo(caller);
}

static void note_list(const Reply *reply) {
    int kept = number_in(reply->cells[1]);
    if (kept > list_length(wanted)) elog(ERROR, "a request keeps locks that the lock proxy has not heard of");
    for (; list_length(wanted) > kept; wanted = list_delete_last(wanted)) pfree(llast(wanted));
    for (int i = 2; i < reply->count; i++) append(&wanted, request_in(reply->cells[i]));
}

static LockRequest wanted_at(int place) { return *(LockRequest *)list_nth(wanted, place); }

static bool is_held(LockRequest request) {
    return request.kind == REQUEST_LOCK && LockHeldByMe(&request.tag, request.mode, false);
}

pg_noreturn static void refuse_try(void) {
    ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("could not obtain lock"));
}

static void take_lock(LockRequest request, bool no_wait) {
    if (LockAcquire(&request.tag, request.mode, true, no_wait) == LOCKACQUIRE_NOT_AVAIL) refuse_try();
    append(&held, request);
    ddl_barrier_count_lock(&request.tag, +1);
}

/* Releases the held locks from the index `first` on, except those that are still wanted. The session for which they are
 * held may have committed on another server, and the lock's next holder here must see that commit. So the proxy first
 * takes a new timestamp, which updates the row cache, and waits until the local catalog has all DDL up to it.
 */
static void release_from(int first) {
    moment_refresh();
    servers_await_entry(servers_head());
    servers_note_release();
    int former_count = list_length(held);
    HOLD_INTERRUPTS();
    for (int i = first; i < list_length(wanted); i++) {
        if (is_held(wanted_at(i))) take_lock(wanted_at(i), false);
    }
    for (int i = first; i < former_count; i++) {
        LockRequest *request = list_nth(held, i);
        LockRelease(&request->tag, request->mode, true);
        ddl_barrier_count_lock(&request->tag, -1);
        pfree(request);
    }
    int kept = list_length(held) - former_count;
    memmove(held->elements + first, held->elements + former_count, kept * sizeof(ListCell));
    held = list_truncate(held, first + kept);
    RESUME_INTERRUPTS();
}

static void await_lockers(LockRequest request, bool no_wait) {
    if (!no_wait) WaitForLockers(request.tag, request.mode, false);
    else if (VirtualTransactionIdIsValid(*GetLockConflicts(&request.tag, request.mode, NULL))) refuse_try();
}

/* A concurrent index build waits here for the snapshots that could miss rows in its index. A stale read that begins
 * after the wait could still take so old a moment. So the server first gets a new one.
 */
static void await_snapshots(Oid database, bool no_wait) {
    moment_refresh();
    int count;
    VirtualTransactionId *older = GetCurrentVirtualXIDs(InvalidTransactionId, true, true,
                                                        PROC_IS_AUTOVACUUM | PROC_IN_VACUUM | PROC_IN_SAFE_IC, &count);
    for (int i = 0; i < count; i++) {
        if (GetPGProcByNumber(older[i].procNumber)->databaseId == database && !VirtualXactLock(older[i], !no_wait))
            refuse_try();
    }
}

/* Ends a database's sessions with a hot standby's error, and waits some seconds for them. One whose client reads nothing
 * notices only SIGTERM.
 */
static void end_sessions_for_replay(Oid database) {
    bool has_any = false;
    for (ProcNumber number = 0; number < MaxBackends; number++) {
        PGPROC *each = GetPGProcByNumber(number);
        pid_t pid = each->pid;
        if (pid == 0 || each->databaseId != database) continue;
        if (each->isRegularBackend) SendProcSignal(pid, PROCSIG_RECOVERY_CONFLICT_DATABASE, number);
        else kill(pid, SIGTERM);
        has_any = true;
    }
    if (has_any) CountOtherDBBackends(database, &(int){0}, &(int){0});
}

static void require_no_sessions(LockRequest request) {
    Oid database = request.tag.locktag_field1;
    if (is_standby) end_sessions_for_replay(database);
    for (int i = 0; i < MaxBackends && request.kind == REQUEST_END_SESSIONS; i++) {
        PGPROC *each = GetPGProcByNumber(i);
        pid_t pid = each->pid;
        if (pid != 0 && each->databaseId == database && (!OidIsValid(request.role) || each->roleId == request.role))
            kill(pid, SIGTERM);
    }
    int sessions, prepared;
    if (CountOtherDBBackends(database, &sessions, &prepared))
        ereport(ERROR, errcode(ERRCODE_OBJECT_IN_USE),
                errmsg("database \"%s\" is being accessed by other users", get_database_name(database)));
}

static void carry_out(const Reply *reply) {
    int count = list_length(wanted), same = 0;
    while (same < Min(count, list_length(held))) {
        if (memcmp(list_nth(wanted, same), list_nth(held, same), sizeof(LockRequest)) != 0) break;
        same++;
    }
    if (same < list_length(held)) release_from(same);
    int first_new = count - header_field(reply, HEADER_NEW_COUNT);
    bool is_replay = count > 0 && wanted_at(0).kind == REQUEST_REPLAY;
    for (int i = same; i < count; i++) {
        bool no_wait = reply->flags & FLAG_NO_WAIT && i >= first_new && !is_replay;
        LockRequest request = wanted_at(i);
        /* Skip locks that are held. On the requesting session's own server, also skip requests that aren't locks (waits
         * for transactions, checks for sessions): there the session's own statement does that, in PostgreSQL's code.
         */
        if (is_held(request) || (request.kind != REQUEST_LOCK && is_beside_origin)) continue;
        if (request.kind == REQUEST_LOCK) take_lock(request, no_wait);
        else if (request.kind == REQUEST_NO_LOCKERS) await_lockers(request, no_wait);
        else if (request.kind == REQUEST_NO_SNAPSHOTS) await_snapshots(request.tag.locktag_field1, no_wait);
        else if (request.kind == REQUEST_NO_WRITERS) slots_await_writers(request.tag.locktag_field1);
        else if (request.kind == REQUEST_REPLAY)
            replay_delay_begin(request.tag.locktag_field1, request.tag.locktag_field2);
        else require_no_sessions(request);
    }
}

/* Carries out a request, and returns its error or NULL. */
static ErrorData *try_request(const Reply *reply) {
    MemoryContext caller = CurrentMemoryContext;
    ErrorData *volatile error = NULL;
    StartTransactionCommand();
    BeginInternalSubTransaction(NULL);
    PG_TRY();
    {
        may_cancel = true;
        if (has_news) on_news(SIGIO);
        carry_out(reply);
        may_cancel = QueryCancelPending = false;
    }
    PG_CATCH();
    {
        may_cancel = QueryCancelPending = false;
        MemoryContextSwitchTo(caller);
        error = CopyErrorData();
        FlushErrorState();
    }
    PG_END_TRY();
    replay_delay_end();
    RollbackAndReleaseCurrentSubTransaction();
    CommitTransactionCommand();
    MemoryContextSwitchTo(caller);
    return error;
}

/* Carries out the gateway's newest request, and reports the result. It starts again in two cases: a newer request has
 * cancelled the wait, or a serialization failure shows that no timestamp could be had. Locks are released only after a
 * new timestamp, so giving up then would leave them held.
 */
static void serve(Reply reply) {
    for (;;) {
        has_news = false;
        while (gateway_take_reply(0, &reply)) continue;
        if (reply.status == ANSWER_BUSY) proc_exit(0);
        note_list(&reply);
        set_deadlock_timeout(&reply);
        ErrorData *error = try_request(&reply);
        int code = error ? error->sqlerrcode : 0;
        if (code == ERRCODE_QUERY_CANCELED || code == ERRCODE_T_R_SERIALIZATION_FAILURE) continue;
        const char *text = error ? psprintf("%s%s", unpack_sql_state(code), error->message) : "";
        gateway_call((Request){.verb = VERB_LOCK_PROXY, .lock_request = reply.lock_request},
                     &(Bytes){text, strlen(text)}, 1);
        return;
    }
}

static Reply await_request(void) {
    Reply reply;
    while (!gateway_take_reply(IDLE_MS, &reply)) continue;
    return reply;
}

/* Runs at the exit of this lock proxy, the worker that holds a session's table locks on this server, before PostgreSQL
 * frees its locks. The session for which it holds locks counts on them to keep this server's queries out, so if it
 * still has any, the whole server must end.
 */
static void on_end(int code, Datum argument) {
    replay_delay_end();
    if (held) gateway_end_server();
}

static void join_origin(pid_t pid) {
    is_beside_origin = pid != 0;
    PGPROC *origin = is_beside_origin ? BackendPidGetProc(pid) : NULL;
    if (!origin || !BecomeLockGroupMember(origin, pid)) BecomeLockGroupLeader();
}

void ourodb_lock_proxy(Datum argument) {
    is_follower = true;
    pqsignal(SIGTERM, die);
    pqsignal(SIGIO, on_news);
    BackgroundWorkerUnblockSignals();
    MemoryContext memory = AllocSetContextCreate(TopMemoryContext, "OuroDB request", ALLOCSET_DEFAULT_SIZES);
    MemoryContextSwitchTo(memory);
    gateway_signal_replies();
    gateway_call((Request){.verb = VERB_LOCK_PROXY}, NULL, 0);
    Reply reply = await_request();
    if (reply.status == ANSWER_BUSY) return;
    Bytes name = bytes_from(reply.cells[0], HEADER_FIELDS * sizeof(uint32));
    join_origin(header_field(&reply, HEADER_ORIGIN));
    worker_connect(InvalidOid);
    pgstat_report_appname(pnstrdup(name.data, name.length));
    before_shmem_exit(on_end, 0);
    for (MemoryContextSwitchTo(memory);; reply = await_request()) {
        serve(reply);
        MemoryContextReset(memory);
    }
}
