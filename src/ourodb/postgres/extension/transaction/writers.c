/* Lets snapshots account for writers without a global id, at no cost in messages to those writers.
 *
 * Some readers note an id, and take all earlier writers as ended once a snapshot's xmin has passed it. So each writer
 * notes a *bound* in shared memory: the next global id, as far as its server knows. An id that it had taken would be no
 * lower. A snapshot asks all servers for these bounds, and tells them the next id, so that xmin never falls.
 */

#include "writers.h"

#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../base/status.h"

#include "access/parallel.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/procnumber.h"
#include "storage/spin.h"

enum { COMMITS_KEPT = 1 << 18 };

/* Bounds below all ids. */
enum { NO_WRITER, BOUND_FORGOTTEN, BOUND_OF_LOCAL_XID, BOUND_BEFORE_ALL };

typedef struct {
    Moment time; /* No earlier than the commit, and than that of the item before. */
    uint64 bound;
} Commit;

/* The bounds that a backend or one of its parallel workers has last got for a snapshot. */
typedef struct {
    Moment moment;
    WriterBounds bounds;
} Shown;

static struct {
    slock_t lock;
    uint64 next_xid;
    uint64 bounds[MAX_BACKENDS];
    Shown shown[MAX_BACKENDS];
} *shared;

static Journal *commits;
static uint64 own_bound;

void writers_note_next_xid(uint64 next) {
    SpinLockAcquire(&shared->lock);
    shared->next_xid = Max(shared->next_xid, next);
    SpinLockRelease(&shared->lock);
}

bool writers_know_xids(void) { return shared->next_xid > BOUND_BEFORE_ALL; }

uint64 writers_next_xid(void) { return writers_know_xids() ? shared->next_xid : 0; }

/* Reads the next global xid from the stored counter, if this server doesn't know it yet. A server normally learns it
 * from the request that each snapshot sends to all servers, but a new server has missed those. With too low a value,
 * its writers would make the xmin of later snapshots fall.
 */
static void learn_next_xid(void) {
    if (shared->next_xid != 0) return;
    Pair counter = {.key = XID_COUNTER_KEY};
    gateway_get(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, &counter, 1);
    writers_note_next_xid(counter.value.data ? bytes_word(counter.value, sizeof(uint64)) : BOUND_BEFORE_ALL);
}

void writer_begin(void) {
    if (own_bound != NO_WRITER) return;
    learn_next_xid();
    SpinLockAcquire(&shared->lock);
    shared->bounds[MyProcNumber] = own_bound = shared->next_xid;
    SpinLockRelease(&shared->lock);
}

bool writer_try_local_xid(void) {
    learn_next_xid();
    SpinLockAcquire(&shared->lock);
    if (!writers_know_xids()) shared->bounds[MyProcNumber] = own_bound = BOUND_OF_LOCAL_XID;
    SpinLockRelease(&shared->lock);
    return own_bound == BOUND_OF_LOCAL_XID;
}

/* Ends the transaction as a writer that holds back the xmin of snapshots. If it has committed (`is_in_store`), its
 * bound on xmin moves to a journal, for snapshots from before the commit. The journal is written before the backend's
 * slot is cleared, and report_bounds reads the slots before the journal, so it finds the bound in at least one of them.
 */
void writer_end(bool is_in_store) {
    if (own_bound == NO_WRITER) return;
    if (is_in_store) {
        Commit *commit = journal_begin_item(commits);
        *commit = (Commit){servers_last_commit(), own_bound};
        journal_finish_item(commits);
    }
    pg_memory_barrier();
    shared->bounds[MyProcNumber] = own_bound = NO_WRITER;
}

/* Widens `bounds` to include one writer's bound, which is the next global xid at the time when it began to write.
 * `next` is the next xid as of the snapshot. A writer with a greater bound began after the snapshot, and is ignored.
 */
static void include(WriterBounds *bounds, uint64 bound, uint64 next) {
    if (bound == NO_WRITER || bound > next) return;
    bounds->least = bounds->least ? Min(bounds->least, bound) : bound;
    bounds->greatest = Max(bounds->greatest, bound);
}

static void report_bounds(StringInfo request, StringInfo reply) {
    Moment moment = pq_getmsgint64(request);
    uint64 next = pq_getmsgint64(request);
    writers_note_next_xid(next);
    WriterBounds bounds = {0};
    for (int backend = 0; backend < MaxBackends; backend++) include(&bounds, shared->bounds[backend], next);
    pg_memory_barrier();
    for (int64 number = journal_count(commits) - 1; number >= 0 && bounds.least != BOUND_FORGOTTEN; number--) {
        Commit commit;
        if (!journal_read(commits, number, &commit)) commit = (Commit){MOMENT_NEWEST, BOUND_FORGOTTEN};
        if (commit.time <= moment) break;
        include(&bounds, commit.bound, next);
    }
    pq_sendint64(reply, bounds.least);
    pq_sendint64(reply, bounds.greatest);
}

/* A writer that rolls back leaves no bound behind, so two processes of a parallel plan could get different answers for
 * one moment. A reader of an outbox would then get a later row from one process, while the other holds an earlier row
 * back. So all processes of a session take the first answer.
 */
static WriterBounds agree_on(WriterBounds own, Moment moment) {
    Shown *shown = &shared->shown[IsParallelWorker() ? ParallelLeaderProcNumber : MyProcNumber];
    SpinLockAcquire(&shared->lock);
    if (shown->moment != moment) *shown = (Shown){moment, own};
    WriterBounds first = shown->bounds;
    SpinLockRelease(&shared->lock);
    return first;
}

WriterBounds writers_at(Moment moment, uint64 next) {
    uint64 request[] = {pg_hton64(moment), pg_hton64(next)};
    StringInfoData replies = status_ask(ALL_SERVERS, STATUS_WRITERS, request, sizeof request).replies;
    WriterBounds bounds = {0};
    while (replies.cursor < replies.len) include(&bounds, pq_getmsgint64(&replies), next);
    if (bounds.least == BOUND_FORGOTTEN)
        ereport(ERROR, errcode(ERRCODE_SNAPSHOT_TOO_OLD),
                errmsg("OuroDB cannot name the transactions of a snapshot after %d later commits", COMMITS_KEPT),
                errhint("Call pg_current_snapshot() at the start of the transaction."));
    if (bounds.least == BOUND_OF_LOCAL_XID)
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("the snapshot overlaps a transaction from before the cluster's first global transaction id"),
                errhint("Try again once that transaction has ended."));
    return agree_on(bounds, moment);
}

void writers_announce(uint64 next) {
    uint64 request[] = {pg_hton64(MOMENT_NEWEST), pg_hton64(next)};
    status_ask(ALL_SERVERS, STATUS_WRITERS, request, sizeof request);
}

void writers_init(void) {
    shared = shared_memory(sizeof *shared);
    SpinLockInit(&shared->lock);
    commits = journal_create(sizeof(Commit), COMMITS_KEPT);
    status_handlers[STATUS_WRITERS] = report_bounds;
}
