/* Keeps the list of the locks that this backend holds on all servers.
 *
 * No hook sees a release. So the list is compared with PostgreSQL's own before each lock broadcast, and at the end of
 * each statement, savepoint and transaction. A statement returns only once the other servers have released too.
 */

#include "lock_broadcasts.h"

#include "../base/bounds.h"
#include "../base/gateway.h"
#include "../base/moments.h"
#include "../base/servers.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "port/pg_bswap.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

enum { POLL_MS = 1000, LOCK_TIMEOUT_POLL_MS = 10 };

static struct {
    LockRequest *requests;
    Bytes *cells;
    int count;
    int known; /* How many of the first requests the gateway has. */
    int room;
    bool is_unsettled; /* The gateway may have another list. */
    bool has_batch;    /* The list has locks that the statement has yet to take. */
    uint64 entry;      /* The entry that all servers are to adopt, or 0. */
} held;

static struct {
    LOCKMODE mode; /* NoLock outside such a statement. */
    LocalTransactionId first;
    List *tables; /* The tables that its first transaction has locked. */
    LocalTransactionId validation;
    LocalTransactionId awaited; /* The last one that has taken an exclusive lock. */
    LocalTransactionId last;    /* The one in which such a statement has ended. */
} concurrently;

/* Whether this is the table lock of a running CREATE INDEX CONCURRENTLY. PostgreSQL releases that lock locally when it
 * is done, but we have yet to wait for the old snapshots on the other servers. So the broadcast lock must stay,
 * although the backend no longer holds the local one.
 */
static bool guards_build(LockRequest request) {
    return concurrently.mode == ShareLock && request.kind == REQUEST_LOCK && request.mode == ShareUpdateExclusiveLock &&
           request.tag.locktag_type == LOCKTAG_RELATION &&
           list_member_oid(concurrently.tables, request.tag.locktag_field2);
}

/* Whether a request stays in the list of what all servers hold for this backend. A lock stays while the backend holds
 * it locally, while a batch taken in advance is in use, or while a concurrent index build needs it. Any other kind of
 * request, such as a wait, is carried out once and dropped.
 */
static bool is_due(LockRequest request) {
    return request.kind == REQUEST_LOCK &&
           (held.has_batch || LockHeldByMe(&request.tag, request.mode, false) || guards_build(request));
}

static void drop_released(void) {
    int kept = 0;
    for (int i = 0; i < held.count; i++) {
        if (is_due(held.requests[i])) held.requests[kept++] = held.requests[i];
        else held.known = Min(held.known, kept);
    }
    held.is_unsettled |= kept < held.count;
    held.count = kept;
}

/* Whether another session that wanted this lock would wait for this backend. */
static bool is_blocked_by_me(LockRequest request) {
    for (LOCKMODE mode = AccessShareLock; mode <= MaxLockMode && request.kind == REQUEST_LOCK; mode++) {
        if (DoLockModesConflict(mode, request.mode) && LockHeldByMe(&request.tag, mode, false)) return true;
    }
    return false;
}

static void send_list(int count, int flags, uint64 entry) {
    struct {
        uint32 known;
        uint32 deadlock_timeout_ms;
        LockRequest passed[MaxLockMode];
    } head = {.known = pg_hton32(held.known), .deadlock_timeout_ms = pg_hton32(DeadlockTimeout)};
    int passed_count = 0;
    /* When one new lock is requested, list the conflicting modes whose waiters are already blocked by a lock that this
     * backend holds on the same object. The new request may go ahead of such waiters, as in PostgreSQL's own lock
     * queue. Queueing behind them would deadlock.
     */
    for (LOCKMODE mode = ShareUpdateExclusiveLock; mode <= MaxLockMode && count == held.count + 1; mode++) {
        LockRequest own = held.requests[held.count], other = {own.tag, mode, own.kind, InvalidOid};
        if (DoLockModesConflict(mode, own.mode) && is_blocked_by_me(other)) head.passed[passed_count++] = other;
    }
    Bytes first = {(char *)&head, sizeof head - sizeof head.passed + passed_count * sizeof(LockRequest)};
    Bytes *cells = held.cells ? held.cells : &first;
    cells[0] = first;
    for (int i = held.known; i < count; i++)
        cells[1 + i - held.known] = (Bytes){(char *)&held.requests[i], sizeof(LockRequest)};
    gateway_call((Request){.verb = VERB_BROADCAST_LOCKS, .flags = flags, .held_count = held.count, .entry = entry},
                 cells, 1 + count - held.known);
    held.known = held.count;
}

static void make_room(int count) {
    if (count <= held.room) return;
    int room = Max(16, 2 * count);
    LockRequest *requests =
        MemoryContextAlloc(TopMemoryContext, room * sizeof(LockRequest) + (1 + room) * sizeof(Bytes));
    if (held.requests) {
        memcpy(requests, held.requests, held.count * sizeof(LockRequest));
        pfree(held.requests);
    }
    held.requests = requests;
    held.cells = (Bytes *)(requests + room);
    held.room = room;
}

bool lock_broadcasts_has(LockRequest request) {
    for (int i = held.count - 1; i >= 0; i--) {
        if (memcmp(&held.requests[i], &request, sizeof request) == 0) return true;
    }
    return false;
}

/* Whether a lock is that of DROP DATABASE, of a rename, or of CREATE DATABASE on its template. A login trigger locks the
 * backend's own database exclusively too, but its sessions stay.
 */
static bool empties_database(LockRequest request) {
    const LOCKTAG *tag = &request.tag;
    if (tag->locktag_type != LOCKTAG_OBJECT || tag->locktag_field2 != DatabaseRelationId || tag->locktag_field4 != 0)
        return false;
    return request.mode == ShareLock || (request.mode == AccessExclusiveLock && tag->locktag_field3 != MyDatabaseId);
}

static bool locks_relation(LockRequest request, LOCKMODE least_mode) {
    return request.kind == REQUEST_LOCK && request.tag.locktag_type == LOCKTAG_RELATION && request.mode >= least_mode;
}

/* A standby cluster has only readers, which no weaker lock than the exclusive one would block. But CONCURRENTLY drops an
 * index without that lock on its table, since it has waited for the table's readers. A standby's reader may still have
 * the index in its list, and would fail to open it. So there that commit locks the table too.
 */
static LOCKMODE least_replayed_mode(void) {
    bool is_concurrent = concurrently.mode != NoLock || concurrently.last == MyProc->vxid.lxid;
    for (int i = 0; i < held.count && is_concurrent; i++) {
        if (locks_relation(held.requests[i], AccessExclusiveLock)) return ShareUpdateExclusiveLock;
    }
    return AccessExclusiveLock;
}

Bytes lock_broadcasts_for_replay(void) {
    StringInfo locks = makeStringInfo();
    LOCKMODE least_mode = least_replayed_mode();
    for (int i = 0; i < held.count; i++) {
        LockRequest request = held.requests[i];
        if (request.kind != REQUEST_LOCK) continue;
        if (locks_relation(request, least_mode)) {
            pq_sendint32(locks, request.tag.locktag_field1);
            pq_sendint32(locks, request.tag.locktag_field2);
        } else if (empties_database(request)) {
            pq_sendint32(locks, request.tag.locktag_field3);
            pq_sendint32(locks, InvalidOid);
        }
    }
    return (Bytes){locks->data, locks->len};
}

/* Has all servers carry out lock requests, and waits for that. Returns false if `timeout_ms` passes first; 0 means no
 * limit. On each server a background process, the lock proxy, takes the locks for this backend. The backend becomes a
 * lock group leader so that the proxy on its own server can join the group, and their locks don't conflict.
 */
static bool broadcast(const LockRequest *requests, int count, int flags, int timeout_ms) {
    if (count == 1 && requests->kind == REQUEST_LOCK && lock_broadcasts_has(*requests)) return true;
    drop_released();
    make_room(held.count + count);
    elog(DEBUG1, "a lock broadcast takes %d new locks", count);
    BecomeLockGroupLeader();
    memcpy(held.requests + held.count, requests, count * sizeof(LockRequest));
    held.is_unsettled = true;
    send_list(held.count + count, flags | (is_blocked_by_me(*requests) ? FLAG_UPGRADE : 0), 0);
    TimestampTz since = GetCurrentTimestamp();
    for (Reply reply; !gateway_take_reply(timeout_ms > 0 ? LOCK_TIMEOUT_POLL_MS : POLL_MS, &reply);) {
        if (timeout_ms > 0 && TimestampDifferenceExceeds(since, GetCurrentTimestamp(), timeout_ms)) return false;
    }
    held.known = held.count += count;
    held.is_unsettled = false;
    /* The lock's previous holders may have committed on other servers. Take a new timestamp from the oracle, so that
     * this backend sees their rows and DDL.
     */
    moment_refresh();
    return true;
}

/* Broadcasts lock requests with NOWAIT. Returns false if a server refuses them with the SQLSTATE `refusal`, or if
 * `timeout_ms` passes. Other errors are raised.
 */
static bool try_broadcast(const LockRequest *requests, int count, int refusal, int timeout_ms) {
    MemoryContext caller = CurrentMemoryContext;
    volatile bool is_free = false;
    PG_TRY();
    {
        is_free = broadcast(requests, count, FLAG_NO_WAIT, timeout_ms);
    }
    PG_CATCH();
    {
        /* Swallowing an error without a subtransaction is normally unsafe. But this code can only come from the reply
         * of a lock proxy (the process that takes our locks on a server), and raising that leaves nothing to clean up
         * here.
         */
        if (geterrcode() != refusal) PG_RE_THROW();
        MemoryContextSwitchTo(caller);
        FlushErrorState();
    }
    PG_END_TRY();
    return is_free;
}

/* Takes locks on all servers if they are free, and returns whether it has. Even such a try hangs while a server doesn't
 * answer. The callers' statement is one that may wait for locks, so it must obey lock_timeout: if that is set, give up
 * after LOCK_ANSWER_MS.
 */
static bool take_if_free(const LockRequest *requests, int count) {
    return try_broadcast(requests, count, ERRCODE_LOCK_NOT_AVAILABLE, LockTimeout > 0 ? LOCK_ANSWER_MS : 0);
}

void lock_broadcasts_take(LockRequest request) {
    /* DETACH PARTITION CONCURRENTLY waits for the transactions that use the parent, and then locks the partition
     * exclusively. PostgreSQL has waited only for this server's. Those on other servers may still need the partition,
     * and could deadlock with our lock. So wait for them first, once in each transaction. Outside CONCURRENTLY the call
     * does nothing.
     */
    if (request.kind == REQUEST_LOCK && request.mode == AccessExclusiveLock &&
        concurrently.awaited != MyProc->vxid.lxid) {
        concurrently.awaited = MyProc->vxid.lxid;
        lock_broadcasts_await_lockers();
    }
    /* A batch has taken this statement's predicted locks early, in another order than PostgreSQL would. If we waited
     * now, we could deadlock with a session that uses the usual order. So first try without waiting. If that fails, end
     * the batch, which makes the broadcast below release its unused locks.
     */
    if (held.has_batch && take_if_free(&request, 1)) return;
    held.has_batch = false;
    bool awaits_sessions = request.kind == REQUEST_NO_SESSIONS || request.kind == REQUEST_END_SESSIONS;
    /* Network delay alone may have used up lock_timeout, with nobody holding the lock. So after a timeout try once more
     * without waiting, and fail only if that try fails too.
     */
    if (!broadcast(&request, 1, 0, awaits_sessions ? 0 : LockTimeout) && !take_if_free(&request, 1))
        ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("canceling statement due to lock timeout"));
}

bool lock_broadcasts_try(LOCKTAG tag, LOCKMODE mode) {
    LockRequest request = {tag, mode, REQUEST_LOCK, InvalidOid};
    return !IsUnderPostmaster || try_broadcast(&request, 1, ERRCODE_LOCK_NOT_AVAILABLE, 0);
}

bool lock_broadcasts_announce(LOCKTAG tag) {
    LockRequest request = {tag, AccessShareLock, REQUEST_LOCK, InvalidOid};
    if (!try_broadcast(&request, 1, ERRCODE_CONFIGURATION_LIMIT_EXCEEDED, 0)) return false;
    LockAcquire(&tag, AccessShareLock, false, false);
    return true;
}

bool lock_broadcasts_try_batch(const LockRequest *requests, int count) {
    return held.has_batch = concurrently.mode == NoLock && take_if_free(requests, count);
}

void lock_broadcasts_end_batch(void) { held.has_batch = false; }

static void settle(uint64 entry) {
    drop_released();
    if ((!held.is_unsettled && entry == 0) || proc_exit_inprogress || !IsUnderPostmaster) return;
    held.is_unsettled = false;
    send_list(held.count, 0, entry);
    gateway_pass_reply();
}

void lock_broadcasts_release(void) {
    if (held.count > 0 || held.is_unsettled) settle(0);
}

void lock_broadcasts_await_entry(uint64 entry) {
    held.entry = entry;
    /* Raise this server's head (the last entry of the catalog's log that it knows of) now, before PostgreSQL's commit
     * shows the DDL to other backends. They send the head with their requests, and a gateway catches up to it first, so
     * that it knows the new tables.
     */
    servers_note_head(entry);
}

void lock_broadcasts_adopt_entry(void) {
    if (held.entry > 0) servers_note_adopted(held.entry);
}

/* At the end of a transaction or an aborted savepoint, releases on all servers the locks that the backend no longer
 * holds. After a commit of DDL, it also marks that entry of the catalog's log as applied here, and waits until all
 * servers have applied it. It acts in the phase after the locks, because by then the commit has sent its cache
 * invalidations to this server's backends.
 */
static void on_release(ResourceReleasePhase phase, bool is_commit, bool is_top_level, void *argument) {
    if (phase != RESOURCE_RELEASE_AFTER_LOCKS || (is_commit && !is_top_level)) return;
    held.has_batch = false;
    if (is_top_level && !is_commit) concurrently.mode = NoLock;
    uint64 entry = is_top_level ? held.entry : 0;
    if (entry > 0) {
        held.entry = 0;
        servers_note_adopted(entry);
    }
    if (entry > 0 || held.count > 0 || held.is_unsettled) settle(entry);
}

void lock_broadcasts_init(void) { RegisterResourceReleaseCallback(on_release, NULL); }

void lock_broadcasts_begin_concurrently(LOCKMODE mode) {
    concurrently.mode = mode;
    concurrently.first = MyProc->vxid.lxid;
    concurrently.validation = InvalidLocalTransactionId;
    list_free(concurrently.tables);
    concurrently.tables = NIL;
}

void lock_broadcasts_await_lockers(void) {
    if (concurrently.mode == NoLock || concurrently.first == MyProc->vxid.lxid) return;
    for (int i = 0; i < list_length(concurrently.tables); i++) {
        LockRequest request = {.mode = concurrently.mode, .kind = REQUEST_NO_LOCKERS};
        SET_LOCKTAG_RELATION(request.tag, MyDatabaseId, list_nth_oid(concurrently.tables, i));
        lock_broadcasts_take(request);
    }
}

void lock_broadcasts_note_validation(void) { concurrently.validation = MyProc->vxid.lxid; }

static void note_tables(void) {
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    for (int i = 0; i < held.count; i++) {
        const LOCKTAG *tag = &held.requests[i].tag;
        if (tag->locktag_type == LOCKTAG_RELATION)
            concurrently.tables = list_append_unique_oid(concurrently.tables, tag->locktag_field2);
    }
    MemoryContextSwitchTo(caller);
}

void lock_broadcasts_before_commit(void) {
    if (concurrently.mode == NoLock) return;
    if (concurrently.first == MyProc->vxid.lxid) note_tables();
    lock_broadcasts_await_lockers();
    if (!LocalTransactionIdIsValid(concurrently.validation) || concurrently.validation == MyProc->vxid.lxid) return;
    concurrently.validation = InvalidLocalTransactionId;
    /* The index has been validated, so wait for the other servers' older snapshots, as PostgreSQL has for the local
     * ones. Drop our own catalog snapshot first. Otherwise a second concurrent index build would wait for it while we
     * wait for that build's, and the two would deadlock.
     */
    InvalidateCatalogSnapshot();
    lock_broadcasts_take((LockRequest){.tag.locktag_field1 = MyDatabaseId, .kind = REQUEST_NO_SNAPSHOTS});
}

void lock_broadcasts_end_concurrently(void) {
    for (int i = 0; i < held.count && concurrently.mode != NoLock; i++) {
        LockRequest request = held.requests[i];
        if (guards_build(request)) LockAcquire(&request.tag, request.mode, false, false);
    }
    lock_broadcasts_before_commit();
    if (concurrently.mode != NoLock) concurrently.last = MyProc->vxid.lxid;
    concurrently.mode = NoLock;
}
