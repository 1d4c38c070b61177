/* Keeps the set of the locks that this backend has asked the lock manager for.
 *
 * PostgreSQL's own lock follows each, and so counts repeated calls, knows the scope, and shows in pg_locks. No hook
 * sees its release, so the set is compared with PostgreSQL's at the end of each transaction and failed savepoint.
 */

#include "global_locks.h"

#include "../base/bounds.h"
#include "../base/gateway.h"
#include "../base/moments.h"
#include "../base/shared_memory.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "storage/spin.h"
#include "utils/resowner.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

enum { POLL_MS = 60 * 1000, LOCK_TIMEOUT_POLL_MS = 10 };

/* A lock as protocol.GLOBAL_LOCK encodes it. */
typedef struct {
    char tag[sizeof(LOCKTAG)];
    bool is_shared;
} Cell;

typedef struct {
    LOCALLOCKTAG key;
    bool is_granted;
    SubTransactionId savepoint; /* Invalid if it lasts as long as PostgreSQL's own lock. */
} Entry;

static HTAB *entries; /* NULL until the first lock. */

static struct {
    slock_t lock;
    LockInstanceData of[MAX_BACKENDS]; /* By the numbers of the processes. */
} *waits;

static Cell cell_of(LOCALLOCKTAG lock) {
    Cell cell = {.is_shared = lock.mode < ExclusiveLock};
    memcpy(cell.tag, &lock.lock, sizeof cell.tag);
    return cell;
}

static void show_wait(LockInstanceData wait) {
    SpinLockAcquire(&waits->lock);
    waits->of[MyProcNumber] = wait;
    SpinLockRelease(&waits->lock);
}

static void hide_wait(int code, Datum argument) { show_wait((LockInstanceData){0}); }

void global_locks_add_waiters(LockData *locks) {
    locks->locks = repalloc_array(locks->locks, LockInstanceData, locks->nelements + MaxBackends);
    for (int i = 0; i < MaxBackends; i++) {
        SpinLockAcquire(&waits->lock);
        if (waits->of[i].pid != 0) locks->locks[locks->nelements++] = waits->of[i];
        SpinLockRelease(&waits->lock);
    }
}

static long poll_ms(void) { return LockTimeout > 0 ? LOCK_TIMEOUT_POLL_MS : POLL_MS; }

/* Waits until the cluster's lock manager grants a lock, and shows the wait in pg_locks meanwhile. ANSWER_WAITING can
 * come more than once: if another node takes over as the manager, it queues the request again, and says so.
 */
static void await_turn(LOCALLOCKTAG lock, Reply *reply) {
    TimestampTz since = GetCurrentTimestamp();
    PG_ENSURE_ERROR_CLEANUP(hide_wait, 0);
    {
        LOCKMASK held = LockHeldByMe(&lock.lock, ShareLock, false) ? LOCKBIT_ON(ShareLock) : 0;
        VirtualTransactionId own = {MyProcNumber, MyProc->vxid.lxid};
        show_wait((LockInstanceData){lock.lock, held, lock.mode, own, since, MyProcPid, MyProcPid, false});
        while (reply->status == ANSWER_WAITING) {
            /* Check for a cancel before sleeping. If one arrived together with the last reply, the wait for that reply
             * has already reset the latch, and nothing would wake us for it.
             */
            CHECK_FOR_INTERRUPTS();
            if (!gateway_await_reply(poll_ms(), PG_WAIT_LOCK | lock.lock.locktag_type, reply))
                gateway_check_lock_timeout(since);
        }
    }
    PG_END_ENSURE_ERROR_CLEANUP(hide_wait, 0);
    hide_wait(0, 0);
    /* The lock's previous holder may have committed and then died, without waiting for this server to apply its DDL.
     * Take a new timestamp from the oracle, which also brings this server's catalog up to date.
     */
    moment_refresh();
}

static Reply ask_manager(LOCALLOCKTAG lock, bool may_wait) {
    Cell cell = cell_of(lock);
    gateway_call((Request){.verb = VERB_GLOBAL_LOCK, .flags = may_wait ? 0 : FLAG_NO_WAIT},
                 &(Bytes){(char *)&cell, sizeof cell}, 1);
    /* The lock manager may be partitioned from the cluster together with this server, and grant a lock that its
     * successor has given to another owner. So also ask the oracle for a timestamp, which it refuses to a server that
     * the cluster has excluded (fenced). Ask now, so that this round trip overlaps with the lock request's.
     */
    if (lock.lock.locktag_type == LOCKTAG_ADVISORY) global_locks_confirm();
    TimestampTz overdue = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), LOCK_ANSWER_MS);
    Reply reply;
    CHECK_FOR_INTERRUPTS();
    while (!gateway_take_reply(poll_ms(), &reply)) {
        if (may_wait) gateway_check_lock_timeout(overdue);
    }
    if (reply.status == ANSWER_WAITING) await_turn(lock, &reply);
    /* The lock's previous holders may have committed on other servers. Make the next query take a new read timestamp,
     * so that it sees their writes.
     */
    else if (reply.status == ANSWER_OK) gateway_expire_timestamp();
    return reply;
}

static bool has_entries(void) { return entries && hash_get_num_entries(entries) > 0; }

/* At the backend's exit, releases all its locks at the cluster's lock manager, which is what a request without a list
 * means. This runs late enough to be safe: PostgreSQL has already ended the transaction, and released its local locks.
 */
static void on_exit_of_backend(int code, Datum argument) {
    if (has_entries()) gateway_call((Request){.verb = VERB_GLOBAL_UNLOCK}, NULL, 0);
}

static Entry *entry_of(LOCALLOCKTAG lock) {
    HASHCTL layout = {.keysize = sizeof lock, .entrysize = sizeof(Entry)};
    if (!entries) {
        entries = hash_create("global locks", 16, &layout, HASH_ELEM | HASH_BLOBS);
        on_shmem_exit(on_exit_of_backend, 0);
    }
    bool is_found;
    Entry *entry = hash_search(entries, &lock, HASH_ENTER, &is_found);
    if (!is_found) *entry = (Entry){.key = lock};
    return entry;
}

bool global_locks_take(LOCALLOCKTAG lock, bool may_wait) {
    if (!IsUnderPostmaster) return true;
    Entry *entry = entry_of(lock);
    if (entry->is_granted) return true;
    if (ask_manager(lock, may_wait).status == ANSWER_BUSY) {
        hash_search(entries, &lock, HASH_REMOVE, NULL);
        return false;
    }
    entry->is_granted = true;
    return true;
}

void global_locks_take_for_transaction(LOCALLOCKTAG lock) {
    Entry *entry = entry_of(lock);
    if (entry->is_granted) return;
    global_locks_take(lock, true);
    entry->savepoint = GetCurrentSubTransactionId();
}

bool global_locks_are_held(void) { return has_entries(); }

void global_locks_confirm(void) {
    if (has_entries()) moment_resolve(&(Moment){MOMENT_NEW});
}

/* Whether the backend still needs a lock at the manager: it was taken for a transaction or savepoint that is still
 * open, or PostgreSQL's local lock is still held.
 */
static bool is_due(const Entry *entry) {
    return entry->savepoint != InvalidSubTransactionId || LockHeldByMe(&entry->key.lock, entry->key.mode, false);
}

/* Releases locks at the cluster's lock manager, and forgets their entries. It uses only the stack, since it also runs
 * after a commit, when an out-of-memory error could no longer abort the transaction.
 */
static void release_entries(Entry **ended, int count) {
    Cell locks[RELEASED_LOCKS_MAX];
    Bytes cells[RELEASED_LOCKS_MAX];
    for (int i = 0; i < count; i++) {
        locks[i] = cell_of(ended[i]->key);
        cells[i] = (Bytes){(char *)&locks[i], sizeof(Cell)};
        hash_search(entries, &ended[i]->key, HASH_REMOVE, NULL);
    }
    gateway_call((Request){.verb = VERB_GLOBAL_UNLOCK}, cells, count);
    gateway_pass_reply();
}

void global_locks_release(const LOCALLOCKTAG *lock) {
    if (!has_entries() || proc_exit_inprogress) return;
    if (lock) {
        Entry *entry = hash_search(entries, lock, HASH_FIND, NULL);
        if (entry && !is_due(entry)) release_entries(&entry, 1);
        return;
    }
    Entry *ended[RELEASED_LOCKS_MAX];
    int count = 0;
    HASH_SEQ_STATUS scan;
    hash_seq_init(&scan, entries);
    for (Entry *entry; (entry = hash_seq_search(&scan));) {
        if (!is_due(entry)) ended[count++] = entry;
        if (count < RELEASED_LOCKS_MAX) continue;
        release_entries(ended, count);
        count = 0;
    }
    if (count > 0) release_entries(ended, count);
}

static void end_savepoints(SubTransactionId first) {
    if (!has_entries()) return;
    HASH_SEQ_STATUS scan;
    hash_seq_init(&scan, entries);
    for (Entry *entry; (entry = hash_seq_search(&scan));) {
        if (entry->savepoint >= first) entry->savepoint = InvalidSubTransactionId;
    }
}

static void on_subtransaction(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument) {
    if (event == SUBXACT_EVENT_ABORT_SUB) end_savepoints(own);
}

static void on_release(ResourceReleasePhase phase, bool is_commit, bool is_top_level, void *argument) {
    if (phase != RESOURCE_RELEASE_AFTER_LOCKS || (is_commit && !is_top_level)) return;
    if (is_top_level) end_savepoints(TopSubTransactionId);
    global_locks_release(NULL);
}

void global_locks_init(void) {
    waits = shared_memory(sizeof *waits);
    SpinLockInit(&waits->lock);
    RegisterSubXactCallback(on_subtransaction, NULL);
    RegisterResourceReleaseCallback(on_release, NULL);
}
