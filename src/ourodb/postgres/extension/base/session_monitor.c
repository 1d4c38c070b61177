/* Answers each request of the node with a line of JSON (session_monitor.py). Literals are masked before they leave.
 *
 * The worker is no session: it reads only shared memory, and backends leave their names there. So it needs no password,
 * works while all connections are taken or a catalog is locked, and doesn't show in pg_stat_activity.
 */

#include "session_monitor.h"

#include <sys/socket.h>

#include "masking.h"
#include "oldest_moments.h"
#include "process_ids.h"
#include "shared_memory.h"
#include "sockets.h"
#include "workers.h"

#include "access/xact.h"
#include "common/int.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/proc.h"
#include "utils/array.h"
#include "utils/backend_status.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/json.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

enum { RESTART_S = 1, LONG_STATEMENT_MS = 200, LIST_SESSIONS = 0 };

typedef struct {
    pid_t pid;
    TimestampTz syntax_error_at; /* The start of the last statement that had one. */
    char user[NAMEDATALEN];
    char database[NAMEDATALEN];
    char client[64];
} Login;

static Login *logins; /* By the backends' numbers. */

void session_monitor_note_login(void) {
    Login *login = &logins[MyProcNumber];
    login->pid = 0;
    pg_write_barrier();
    strlcpy(login->user, MyProcPort->user_name, sizeof login->user);
    strlcpy(login->database, MyProcPort->database_name, sizeof login->database);
    snprintf(login->client, sizeof login->client, "%s:%s", MyProcPort->remote_host, MyProcPort->remote_port);
    pg_write_barrier();
    login->pid = MyProcPid;
}

void session_monitor_note_syntax_error(void) {
    logins[MyProcNumber].syntax_error_at = GetCurrentStatementStartTimestamp();
}

static const char *state_name(BackendState state) {
    switch (state) {
    case STATE_RUNNING:
    case STATE_FASTPATH: return "active";
    case STATE_IDLEINTRANSACTION: return "idle in transaction";
    case STATE_IDLEINTRANSACTION_ABORTED: return "idle in transaction (aborted)";
    case STATE_DISABLED: return "disabled";
    default: return "idle";
    }
}

static void write_text(StringInfo line, const char *name, const char *text) {
    appendStringInfo(line, ",\"%s\":", name);
    if (text) escape_json(line, text);
    else appendStringInfoString(line, "null");
}

static void write_age(StringInfo line, const char *name, TimestampTz since) {
    if (since)
        appendStringInfo(line, ",\"%s\":%ld", name, TimestampDifferenceMilliseconds(since, GetCurrentTimestamp()));
    else write_text(line, name, NULL);
}

/* A session that waits for a table on another server only seems to wait for its gateway. */
static bool may_be_blocked(const PgBackendStatus *status, uint32 wait) {
    if ((wait & 0xff000000) == PG_WAIT_LOCK) return true;
    return wait == PG_WAIT_EXTENSION &&
           TimestampDifferenceExceeds(status->st_state_start_timestamp, GetCurrentTimestamp(), LONG_STATEMENT_MS);
}

static void write_blockers(StringInfo line, FmgrInfo *blocking_pids, int32 pid) {
    ArrayType *pids = DatumGetArrayTypeP(FunctionCall1(blocking_pids, Int32GetDatum(pid)));
    for (int i = 0; i < Min(ArrayGetNItems(ARR_NDIM(pids), ARR_DIMS(pids)), SESSIONS_LISTED_MAX); i++)
        appendStringInfo(line, "%s%d", i ? "," : "", ((int32 *)ARR_DATA_PTR(pids))[i]);
}

static void write_session(StringInfo line, const LocalPgBackendStatus *entry, FmgrInfo *blocking_pids) {
    const PgBackendStatus *status = &entry->backendStatus;
    const Login *login = &logins[entry->proc_number];
    uint32 wait = *(volatile uint32 *)&GetPGProcByNumber(entry->proc_number)->wait_event_info;
    /* With wrong syntax, a password may stand outside any string. */
    bool is_wrong = login->syntax_error_at >= status->st_activity_start_timestamp && status->st_activity_raw[0];
    char *text = pnstrdup(is_wrong ? "?" : status->st_activity_raw, STATEMENT_TEXT_BYTES - 1);
    mask_literals(text);
    appendStringInfo(line, "{\"pid\":%d", cluster_pid(status->st_procpid));
    write_text(line, "user", login->user);
    write_text(line, "database", login->database);
    write_text(line, "client", login->client);
    write_text(line, "application", status->st_appname);
    write_text(line, "state", state_name(status->st_state));
    write_age(line, "state_ms", status->st_state_start_timestamp);
    write_age(line, "transaction_ms", status->st_xact_start_timestamp);
    write_text(line, "wait_event_type", pgstat_get_wait_event_type(wait));
    write_text(line, "wait_event", pgstat_get_wait_event(wait));
    write_text(line, "statement", text);
    appendStringInfoString(line, ",\"blocked_by\":[");
    if (may_be_blocked(status, wait)) write_blockers(line, blocking_pids, cluster_pid(status->st_procpid));
    appendStringInfoString(line, "]}");
}

static TimestampTz transaction_start(const ListCell *cell) {
    TimestampTz start = ((LocalPgBackendStatus *)lfirst(cell))->backendStatus.st_xact_start_timestamp;
    return start ? start : DT_NOEND;
}

static int compare_transaction_starts(const ListCell *left, const ListCell *right) {
    return pg_cmp_s64(transaction_start(left), transaction_start(right));
}

static void write_report(StringInfo line) {
    List *sessions = NIL;
    for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++) {
        LocalPgBackendStatus *entry = pgstat_get_local_beentry_by_index(i);
        const PgBackendStatus *status = &entry->backendStatus;
        if (status->st_backendType == B_BACKEND && logins[entry->proc_number].pid == status->st_procpid)
            sessions = lappend(sessions, entry);
    }
    list_sort(sessions, compare_transaction_starts);
    /* This finds the function that asks all servers. */
    FmgrInfo blocking_pids;
    fmgr_info(F_PG_BLOCKING_PIDS, &blocking_pids);
    appendStringInfo(line, "{\"count\":%d,\"sessions\":[", list_length(sessions));
    for (int i = 0; i < Min(list_length(sessions), SESSIONS_LISTED_MAX); i++) {
        if (i) appendStringInfoChar(line, ',');
        write_session(line, list_nth(sessions, i), &blocking_pids);
    }
    appendStringInfoString(line, "]}\n");
    pgstat_clear_backend_activity_snapshot();
}

static void write_holder(StringInfo line, ProcNumber backend) {
    pid_t pid = GetPGProcByNumber(backend)->pid;
    const Login *login = logins[backend].pid == pid ? &logins[backend] : NULL;
    appendStringInfo(line, ",\"pid\":%d", cluster_pid(pid));
    if (!login) return;
    write_text(line, "user", login->user);
    write_text(line, "database", login->database);
    const PgBackendStatus *status = pgstat_get_beentry_by_proc_number(backend);
    if (status) write_text(line, "application", status->st_appname);
    pgstat_clear_backend_activity_snapshot();
}

static void write_oldest_snapshot(StringInfo line, uint64 after) {
    static uint64 last_oldest;
    uint64 oldest = PG_UINT64_MAX;
    ProcNumber holder = INVALID_PROC_NUMBER;
    for (ProcNumber backend = 0; backend < MaxBackends; backend++) {
        uint64 moment = oldest_moment_of(backend);
        if (moment <= after || moment >= oldest) continue;
        oldest = moment;
        holder = backend;
    }
    if (holder == INVALID_PROC_NUMBER) {
        appendStringInfoString(line, "null\n");
        return;
    }
    appendStringInfo(line, "{\"moment_us\":" UINT64_FORMAT, oldest);
    /* The name costs a copy of all sessions' states, which no short transaction is worth. */
    if (oldest == last_oldest) write_holder(line, holder);
    last_oldest = oldest;
    appendStringInfoString(line, "}\n");
}

static void send_answer(pgsocket node, uint64 request) {
    StringInfo line = makeStringInfo();
    if (request == LIST_SESSIONS) write_report(line);
    else write_oldest_snapshot(line, request);
    while (line->cursor < line->len) {
        ssize_t count = send(node, line->data + line->cursor, line->len - line->cursor, 0);
        if (count >= 0) line->cursor += count;
        else if (errno != EINTR) return;
    }
}

void ourodb_session_monitor(Datum argument) {
    pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
    BackgroundWorkerUnblockSignals();
    local_views = false;
    pgsocket node = sockets_connect(psprintf("%s.m", GetConfigOption("ourodb.socket", false, false)));
    MemoryContextSwitchTo(AllocSetContextCreate(TopMemoryContext, "OuroDB session monitor", ALLOCSET_DEFAULT_SIZES));
    for (uint64 request; !ShutdownRequestPending; MemoryContextReset(CurrentMemoryContext)) {
        WaitLatchOrSocket(MyLatch, WL_LATCH_SET | WL_SOCKET_READABLE | WL_EXIT_ON_PM_DEATH, node, -1,
                          PG_WAIT_EXTENSION);
        ResetLatch(MyLatch);
        ssize_t count = recv(node, &request, sizeof request, MSG_DONTWAIT);
        if (count == sizeof request) send_answer(node, request);
        else if (count >= 0 || (errno != EINTR && errno != EAGAIN)) return;
    }
}

/* It takes the slot of the logical replication launcher, which our servers don't run. */
void session_monitor_init(void) {
    logins = shared_memory(MAX_BACKENDS * sizeof(Login));
    BackgroundWorker worker = worker_named("OuroDB session monitor", "ourodb_session_monitor");
    worker.bgw_flags = BGWORKER_SHMEM_ACCESS;
    worker.bgw_restart_time = RESTART_S;
    RegisterBackgroundWorker(&worker);
}
