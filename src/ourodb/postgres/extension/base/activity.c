/* Counts logins, statements and waits for the node's metrics.
 *
 * The counters lie in a file that the node has made, and reads at its own pace (activity_file.py).
 *
 * This watches the messages that a backend sends to its client. So it sees no statement of a function or a worker, and
 * the times include parsing, table locks and the commit. It runs after commits and inside the reports of errors, so
 * nothing here may allocate or raise.
 */

#include "postgres.h"

#include "activity.h"

#include <fcntl.h>
#include <math.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#include "masking.h"
#include "oldest_moments.h"
#include "process_ids.h"
#include "protocol.h"
#include "session_monitor.h"
#include "statement_stats.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "common/hashfn.h"
#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "postmaster/postmaster.h"
#include "storage/ipc.h"
#include "storage/lock.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/rel.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

/* The starts of command tags and of SQLSTATEs, as in activity_file.py. The first that fits counts. */
static const char *const COMMANDS[] = {"SELECT", "INSERT", "UPDATE", "DELETE", ""};
static const char *const ERRORS[] = {"40001", "40P01", "55P03", "57014", "23", "53", "54", "0800", "58", "XX", ""};
/* The refusals of logins. A failed handshake of TLS has no SQLSTATE of its own. */
#define TLS_FAILURE "tls"
static const char *const REFUSALS[] = {"53300", "28", "57", TLS_FAILURE, ""};

enum { TEXT_BYTES = 2048, TABLE_PROBES = 8, TABLE_IDLE_S = 10 };

typedef pg_atomic_uint64 Counter;

typedef struct {
    uint64 number; /* Counts from 1; 0 while the slot is written. */
    int64 unix_us;
    int64 took_us;
    int64 pid;
    char sqlstate[8];
    char user[64];
    char database[64];
    char client[64];
    char text[TEXT_BYTES];
} Slow;

/* A table takes over a slot that has been idle for longer than the node's rates look back, so the counts only rise. */
typedef struct {
    Counter space; /* The database in the upper half, and the storage's number in the lower. */
    Counter used_s;
    Counter rows[ROW_USES];
} TableSlot;

/* Of the certificates that clients have lately shown, the one that expires first. Times are Unix seconds. Two logins
 * may write it at once, and then the next login corrects it.
 */
typedef struct {
    int64 expires_s;
    int64 shown_s;
    char name[64];
} ClientCertificate;

static struct {
    int64 slow_us; /* From the node; 0: no statement is slow. */
    Counter slow_begun;
    Counter slow_written;
    Counter blocked; /* The backends in a WAIT_TRANSACTION. */
    Counter clients;
    int64 clients_max; /* For ordinary roles. */
    int64 slot_lag_s;
    int64 checks_logins;
    Counter logins;
    Counter refusals[lengthof(REFUSALS)];
    Counter hits;
    Counter misses;
    Counter commits;
    Counter aborts;
    Counter total_us;
    Counter commands[lengthof(COMMANDS)];
    Counter errors[lengthof(ERRORS)];
    Counter waits[WAIT_NONE];
    Counter waits_us[WAIT_NONE];
    Counter steps[HISTOGRAM_STEPS]; /* By the bit length of the squared nanoseconds. */
    ClientCertificate certificate;
    Slow slow[SLOW_SLOTS];
    TableSlot tables[TABLE_SLOTS];
    StatementStats statements;
} *shared;

/* The first rules are read before the file is mapped. */
static bool checks_logins;

/* A statement is counted only at the next message, since its commit may follow its CommandComplete. */
static struct {
    bool is_complete;
    bool is_first_of_message; /* The statements of one message share its text, and are one call of it. */
    TimestampTz message_at;
    int command;
    int64 took_us;
    TimestampTz commit_at; /* The time of a commit that began after the last message. */
    char text[TEXT_BYTES];
} statement;

CacheCounts cache_counts;

static bool has_client;
static TimestampTz timed_until;
static Wait wait_cause = WAIT_NONE;
static TimestampTz wait_since;
static uint64 session_waits;
static PQcommMethods methods;
static const PQcommMethods *next_methods;
static emit_log_hook_type next_log_hook;

static void add(Counter *counter, int64 count) { pg_atomic_fetch_add_u64(counter, count); }

static int place_in(const char *const *starts, const char *text) {
    int place = 0;
    while (strncmp(text, starts[place], strlen(starts[place])) != 0) place++;
    return place;
}

void activity_wait(Wait cause) {
    Assert(cause < WAIT_NONE);
    if (!has_client || cause == wait_cause || wait_cause == WAIT_TRANSACTION) return;
    if (wait_cause == WAIT_NONE) wait_since = GetCurrentTimestamp();
    if (cause == WAIT_TRANSACTION) add(&shared->blocked, 1);
    wait_cause = cause;
}

uint32 activity_wait_event(void) {
    return wait_cause == WAIT_TRANSACTION ? PG_WAIT_LOCK | LOCKTAG_TRANSACTION : PG_WAIT_EXTENSION;
}

void activity_end_wait(void) {
    if (wait_cause == WAIT_NONE) return;
    if (wait_cause == WAIT_TRANSACTION) add(&shared->blocked, -1);
    session_waits++;
    add(&shared->waits[wait_cause], 1);
    add(&shared->waits_us[wait_cause], TimestampDifferenceMicroseconds(wait_since, GetCurrentTimestamp()));
    wait_cause = WAIT_NONE;
}

void activity_note_slot_lag(int64 seconds) {
    if (shared) shared->slot_lag_s = seconds;
}

void activity_note_rules(bool check_logins) {
    checks_logins = check_logins;
    if (shared) shared->checks_logins = check_logins;
}

/* While other tables keep all its slots busy, a table isn't counted. The node sums one that has several. */
void activity_count_rows(Relation table, RowUse use, int count) {
    if (!has_client && !(shared && IsParallelWorker())) return;
    uint64 space = (uint64)table->rd_locator.dbOid << 32 | table->rd_locator.relNumber;
    int64 now_s = GetCurrentStatementStartTimestamp() / USECS_PER_SEC;
    uint64 first = murmurhash64(space);
    for (int i = 0; i < TABLE_PROBES; i++) {
        TableSlot *slot = &shared->tables[(first + i) % TABLE_SLOTS];
        uint64 owner = pg_atomic_read_u64(&slot->space);
        int64 idle_s = now_s - (int64)pg_atomic_read_u64(&slot->used_s);
        if (owner != space && (idle_s <= TABLE_IDLE_S || !pg_atomic_compare_exchange_u64(&slot->space, &owner, space)))
            continue;
        if (idle_s > 0) pg_atomic_write_u64(&slot->used_s, now_s);
        add(&slot->rows[use], count);
        return;
    }
}

static void note_slow(const char *sqlstate) {
    Assert(statement.is_complete);
    uint64 number = pg_atomic_add_fetch_u64(&shared->slow_begun, 1);
    Slow *slow = &shared->slow[number % SLOW_SLOTS];
    slow->number = 0;
    pg_write_barrier();
    slow->unix_us = timed_until + (POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE) * USECS_PER_DAY;
    slow->took_us = statement.took_us;
    slow->pid = cluster_pid(MyProcPid);
    strlcpy(slow->sqlstate, sqlstate, sizeof slow->sqlstate);
    strlcpy(slow->user, MyProcPort->user_name, sizeof slow->user);
    strlcpy(slow->database, MyProcPort->database_name, sizeof slow->database);
    snprintf(slow->client, sizeof slow->client, "%s:%s", MyProcPort->remote_host, MyProcPort->remote_port);
    strlcpy(slow->text, statement.text, sizeof slow->text);
    pg_write_barrier();
    slow->number = number;
    add(&shared->slow_written, 1);
}

static void add_time_since(TimestampTz start) {
    start = Max(start, timed_until);
    timed_until = GetCurrentTimestamp();
    statement.took_us += TimestampDifferenceMicroseconds(start, timed_until);
}

/* Counts the complete statement, if there is one. The SQLSTATE is empty after a success. */
static void count_statement(const char *sqlstate) {
    if (!statement.is_complete) return;
    if (statement.commit_at && !debug_query_string) add_time_since(statement.commit_at);
    int step;
    frexp(1e6 * statement.took_us * statement.took_us, &step);
    add(&shared->steps[Min(step, HISTOGRAM_STEPS - 1)], 1);
    add(&shared->total_us, statement.took_us);
    add(sqlstate[0] ? &shared->errors[place_in(ERRORS, sqlstate)] : &shared->commands[statement.command], 1);
    /* With wrong syntax, a password may stand outside any string. */
    if (strcmp(sqlstate, "42601") == 0) {
        strcpy(statement.text, "?");
        session_monitor_note_syntax_error();
    }
    mask_literals(statement.text);
    statement_stats_add(&shared->statements, MyProcPort->database_name, statement.text, statement.is_first_of_message,
                        statement.took_us);
    if (shared->slow_us > 0 && statement.took_us > shared->slow_us) note_slow(sqlstate);
    statement.is_complete = false;
    statement.took_us = statement.commit_at = 0;
}

/* Adds the time of the client's present message, so the pauses between its messages don't count. */
static void end_step(void) {
    count_statement("");
    add_time_since(GetCurrentStatementStartTimestamp());
}

static void complete_statement(const char *tag) {
    if (!debug_query_string) return;
    end_step();
    size_t length = strnlen(debug_query_string, TEXT_BYTES - 1);
    memcpy(statement.text, debug_query_string, length);
    statement.text[length] = '\0';
    statement.command = place_in(COMMANDS, tag);
    statement.is_first_of_message = statement.message_at != GetCurrentStatementStartTimestamp();
    statement.message_at = GetCurrentStatementStartTimestamp();
    statement.is_complete = true;
}

static const char *sqlstate_in(const char *fields) {
    while (*fields && *fields != PG_DIAG_SQLSTATE) fields += strlen(fields) + 1;
    return *fields ? fields + 1 : "XX000";
}

static void on_exit_of_client(int code, Datum argument) { add(&shared->clients, -1); }

/* A certificate with the same name has replaced the kept one. */
static void note_certificate(const Port *port) {
#ifdef USE_OPENSSL
    struct tm end;
    if (!port->peer_cert_valid || !ASN1_TIME_to_tm(X509_get0_notAfter(port->peer), &end)) return;
    ClientCertificate own = {.expires_s = timegm(&end), .shown_s = time(NULL)}, *first = &shared->certificate;
    strlcpy(own.name, port->peer_cn ? port->peer_cn : "", sizeof own.name);
    bool is_forgotten = own.shown_s - first->shown_s >= CLIENT_CERTIFICATE_KEPT_SECONDS;
    if (is_forgotten || own.expires_s < first->expires_s || strcmp(own.name, first->name) == 0) *first = own;
#endif
}

static void note_ready(void) {
    static CacheCounts counted;
    if (!has_client) {
        add(&shared->clients, 1);
        add(&shared->logins, 1);
        note_certificate(MyProcPort);
        session_monitor_note_login();
        on_proc_exit(on_exit_of_client, 0);
    }
    has_client = true;
    oldest_moment_release_unused();
    if (cache_counts.hits > counted.hits) add(&shared->hits, cache_counts.hits - counted.hits);
    if (cache_counts.misses > counted.misses) add(&shared->misses, cache_counts.misses - counted.misses);
    counted = cache_counts;
}

static int on_message(char type, const char *body, size_t length) {
    if (type == PqMsg_ReadyForQuery) note_ready();
    if (type == PqMsg_ErrorResponse && !has_client && MyProcPort)
        add(&shared->refusals[place_in(REFUSALS, sqlstate_in(body))], 1);
    switch (has_client ? type : 0) {
    case PqMsg_ParseComplete:
    case PqMsg_BindComplete: end_step(); break;
    case PqMsg_CommandComplete: complete_statement(body); break;
    case PqMsg_PortalSuspended: complete_statement("SELECT"); break;
    case PqMsg_ReadyForQuery: count_statement(""); break;
    case PqMsg_ErrorResponse: complete_statement(""); count_statement(sqlstate_in(body));
    }
    return next_methods->putmessage(type, body, length);
}

/* A client whose handshake fails gets no message, so only the log tells of it. */
static void on_log(ErrorData *error) {
    static const char FAILED[] = "could not accept SSL connection";
    if (error->message_id && strncmp(error->message_id, FAILED, strlen(FAILED)) == 0)
        add(&shared->refusals[place_in(REFUSALS, TLS_FAILURE)], 1);
    if (next_log_hook) next_log_hook(error);
}

static void on_transaction(XactEvent event, void *argument) {
    if (!has_client) return;
    activity_end_wait();
    if (event == XACT_EVENT_PRE_COMMIT && statement.is_complete) statement.commit_at = GetCurrentTimestamp();
    if (event == XACT_EVENT_COMMIT) add(&shared->commits, 1);
    if (event == XACT_EVENT_ABORT) add(&shared->aborts, 1);
}

static void on_subtransaction(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument) {
    activity_end_wait();
}

static const char *show_session_waits(void) {
    static char digits[MAXINT8LEN + 1];
    snprintf(digits, sizeof digits, UINT64_FORMAT, session_waits);
    return digits;
}

void activity_init(void) {
    static char *unused;
    DefineCustomStringVariable("ourodb.session_waits",
                               "Shows how often this session has waited for an answer of its node, also in commits.",
                               NULL, &unused, "0", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, show_session_waits);
    if (!IsPostmasterEnvironment) return;
    int file = open(psprintf("%s.activity", GetConfigOption("ourodb.socket", false, false)), O_RDWR);
    /* Only a server without a node has no such file. */
    if (file < 0 && errno == ENOENT) return;
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) ereport(FATAL, errmsg("could not map the file for the node's metrics: %m"));
    if (lseek(file, 0, SEEK_END) != sizeof *shared) elog(FATAL, "the file for the node's metrics has another layout");
    close(file);
    shared->clients_max = MaxConnections - SuperuserReservedConnections - ReservedConnections;
    shared->checks_logins = checks_logins;
    next_log_hook = emit_log_hook;
    emit_log_hook = on_log;
    session_monitor_init();
    next_methods = PqCommMethods;
    methods = *next_methods;
    methods.putmessage = on_message;
    PqCommMethods = &methods;
    RegisterXactCallback(on_transaction, NULL);
    RegisterSubXactCallback(on_subtransaction, NULL);
}
