/* Does on this server what the gateway asks for (protocol.WATCH), and clears the applier's way.
 *
 * All statements wait for the applier. So a transaction that blocks it ends with 40001, as on a standby: it has changed
 * the same name or catalog row as a commit on another server. If the applier still gets nowhere, the launcher ends, and
 * with it the seat. In a standby cluster it also cancels the transactions that hold up the replay for too long.
 */

#include "launcher.h"

#include "../base/gateway.h"
#include "../base/process_ids.h"
#include "../base/servers.h"
#include "../base/workers.h"
#include "lock_proxy.h"
#include "replay_delay.h"

#include "common/hashfn.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

enum { LOOK_MS = 100, DEAF_MS = 1000, STUCK_MS = 10 * 1000, STARTS_IN_VAIN_MAX = 20, PREDECESSORS_MAX = 3 };

static struct {
    BackgroundWorkerHandle *handle;
    pid_t group; /* The lock proxy whose lock is in its way. */
    uint64 adopted;
    int starts; /* Starts since the applier last adopted an entry, or had none. */
} applier;

static BackgroundWorkerHandle *notifier;
static emit_log_hook_type next_log_hook;

/* Starts a background worker. If `handle` is given, it gets the new worker's handle in place of the old one, or NULL if
 * no worker slot is free.
 */
static void start(const char *name, const char *function, pid_t argument, BackgroundWorkerHandle **handle) {
    BackgroundWorker worker = worker_named(name, function);
    if (handle && *handle) pfree(*handle);
    if (handle) *handle = NULL;
    worker.bgw_main_arg = Int32GetDatum(argument);
    worker.bgw_notify_pid = handle ? MyProcPid : 0;
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    RegisterDynamicBackgroundWorker(&worker, handle);
    MemoryContextSwitchTo(caller);
}

/* How long a process has waited for a lock; 0 if it doesn't wait. */
static int64 waited_ms(PGPROC *process, TimestampTz *since) {
    *since = pg_atomic_read_u64(&process->waitStart);
    return process->waitLock && *since ? TimestampDifferenceMilliseconds(*since, GetCurrentTimestamp()) : 0;
}

/* Returns the leader of a process's lock group, which stands for the whole group, or the process itself if it is in
 * none. The leader's pid is 0 if it has exited before its members.
 */
static PGPROC *leader_of(PGPROC *process) {
    PGPROC *leader = process->lockGroupLeader;
    return leader ? leader : process;
}

typedef struct {
    pid_t pid;
    pid_t leader;
} Blocker;

static List *add_blocker(List *blockers, PGPROC *process, PGPROC *waiter) {
    Blocker blocker = {process->pid, leader_of(process)->pid};
    if (blocker.pid == 0 || leader_of(process) == leader_of(waiter)) return blockers;
    return lappend(blockers, memcpy(palloc_object(Blocker), &blocker, sizeof blocker));
}

/* Returns the processes that block a waiter: the holders of conflicting locks, and of the conflicting waiters ahead of
 * it only the nearest few of each mode. Those further ahead block the nearer ones, or wait for the same holders, so no
 * deadlock is missed. To name them all, as pg_blocking_pids does, would take n * n edges for a queue of n.
 */
static List *blockers_of(PGPROC *waiter, LOCKTAG *tag) {
    LOCK *lock = waiter->waitLock;
    if (!lock) return NIL;
    *tag = lock->tag;
    LWLock *partition = LockHashPartitionLock(LockTagHashCode(tag));
    List *blockers = NIL;
    LWLockAcquire(partition, LW_SHARED);
    if (waiter->waitLock == lock && memcmp(&lock->tag, tag, sizeof *tag) == 0) {
        LOCKMASK conflicts = GetLocksMethodTable(lock)->conflictTab[waiter->waitLockMode];
        dlist_iter each;
        dlist_foreach(each, &lock->procLocks) {
            PROCLOCK *held = dlist_container(PROCLOCK, lockLink, each.cur);
            if (held->holdMask & conflicts) blockers = add_blocker(blockers, held->tag.myProc, waiter);
        }
        int counts[MAX_LOCKMODES] = {0};
        for (dlist_node *node = &waiter->links; dclist_has_prev(&lock->waitProcs, node); node = node->prev) {
            PGPROC *ahead = dlist_container(PGPROC, links, node->prev);
            if (LOCKBIT_ON(ahead->waitLockMode) & conflicts && counts[ahead->waitLockMode]++ < PREDECESSORS_MAX)
                blockers = add_blocker(blockers, ahead, waiter);
        }
    }
    LWLockRelease(partition);
    return blockers;
}

bool launcher_is_blocked_by(PGPROC *waiter, pid_t leader, LOCKTAG *tag) {
    bool is_blocked = false;
    List *blockers = blockers_of(waiter, tag);
    foreach_ptr(Blocker, blocker, blockers) is_blocked |= blocker->leader == leader;
    list_free_deep(blockers);
    return is_blocked;
}

static bool is_lock_proxy(pid_t pid) {
    const char *kind = GetBackgroundWorkerTypeByPid(pid);
    return kind && strcmp(kind, LOCK_PROXY_NAME) == 0;
}

/* Frees the applier, which replays other servers' DDL, from a wait for a lock, since this server's statements wait for
 * the applier in turn. If that fails for too long, the server ends.
 */
static void clear_way(pid_t pid) {
    PGPROC *process = BackendPidGetProc(pid);
    TimestampTz since;
    int64 waited = process ? waited_ms(process, &since) : 0;
    if (waited > STUCK_MS) ereport(FATAL, errmsg("the server ends, because a lock keeps it from another's DDL"));
    List *blockers = waited < LOOK_MS ? NIL : blockers_of(process, &(LOCKTAG){0});
    /* A lock proxy holds locks here for a session of any server, and must not be cancelled. So if one is in the way,
     * the applier is restarted as a member of the proxy's lock group. If the proxy's session runs on this server, it is
     * in that group too, so its own locks stop blocking the applier as well.
     */
    foreach_ptr(Blocker, blocker, blockers) {
        if (!is_lock_proxy(blocker->pid)) continue;
        applier.group = blocker->pid;
        TerminateBackgroundWorker(applier.handle);
        return;
    }
    foreach_ptr(Blocker, blocker, blockers) {
        /* Cancel the blocker's transaction, as a hot standby would, and terminate the blocker if that hasn't helped. A
         * backend that waits for its lock proxies to release its locks doesn't notice the first signal, only SIGTERM.
         * These proxies wait for the applier, so none of the three would otherwise go on.
         */
        if (waited > DEAF_MS) kill(blocker->pid, SIGTERM);
        else SendProcSignal(blocker->pid, PROCSIG_RECOVERY_CONFLICT_LOCK, INVALID_PROC_NUMBER);
    }
}

/* Cancels the transactions that block a standby cluster's replay beyond its delay. A backend whose client reads nothing
 * doesn't notice that, and is terminated. The lock proxy of a deposed replayer must keep its locks until it is fenced.
 */
static void cancel_for_replay(void) {
    for (ProcNumber number = 0; number < MaxBackends; number++) {
        int64 overdue_ms = replay_delay_overdue_ms(number);
        if (overdue_ms < 0) continue;
        PGPROC *proxy = GetPGProcByNumber(number);
        bool is_deaf = Min(overdue_ms, waited_ms(proxy, &(TimestampTz){0})) > STUCK_MS;
        foreach_ptr(Blocker, blocker, blockers_of(proxy, &(LOCKTAG){0})) {
            /* The leader stands for its parallel workers. */
            pid_t pid = blocker->leader;
            if (pid == 0 || is_lock_proxy(blocker->pid) || is_lock_proxy(pid)) continue;
            if (is_deaf) kill(pid, SIGTERM);
            else SendProcSignal(pid, PROCSIG_RECOVERY_CONFLICT_LOCK, INVALID_PROC_NUMBER);
        }
    }
}

static void keep_applier(void) {
    pid_t pid;
    BgwHandleStatus status = applier.handle ? GetBackgroundWorkerPid(applier.handle, &pid) : BGWH_STOPPED;
    if (status == BGWH_STARTED) clear_way(pid);
    if (status != BGWH_STOPPED) return;
    if (applier.adopted < servers_adopted() || servers_head() <= servers_adopted()) applier.starts = 0;
    if (++applier.starts > STARTS_IN_VAIN_MAX)
        ereport(FATAL, errmsg("the server ends, because it cannot adopt another's DDL"));
    applier.adopted = servers_adopted();
    start("OuroDB applier", "ourodb_applier", applier.group, &applier.handle);
    applier.group = 0;
}

/* Encodes a wait as protocol.WAIT. */
static Bytes wait_of(pid_t waiter, pid_t blocker, TimestampTz since, LOCKTAG tag) {
    StringInfoData wait;
    initStringInfoExt(&wait, 64);
    pq_sendint32(&wait, waiter);
    pq_sendint32(&wait, blocker);
    pq_sendint64(&wait, since - time_t_to_timestamptz(0));
    pq_sendbytes(&wait, &tag, sizeof tag);
    return (Bytes){wait.data, wait.len};
}

/* Lists this server's long waits for locks, one for each waiter and blocking lock group, for the search for deadlocks
 * across servers. The processes are read one after the other, so the list may show a cycle that never existed. That is
 * harmless: the gateways act only on a cycle that two successive reports show.
 */
static int list_waits(Bytes **waits) {
    int count = 0;
    *waits = palloc(0);
    for (int i = 0; i < MaxBackends; i++) {
        PGPROC *each = GetPGProcByNumber(i);
        TimestampTz since;
        LOCKTAG tag;
        List *leaders = NIL;
        foreach_ptr(Blocker, blocker, waited_ms(each, &since) < DEADLOCK_MS ? NIL : blockers_of(each, &tag))
            leaders = list_append_unique_int(leaders, blocker->leader);
        if (leaders) *waits = repalloc_array(*waits, Bytes, count + list_length(leaders));
        foreach_int(leader, leaders)(*waits)[count++] = wait_of(leader_of(each)->pid, leader, since, tag);
    }
    return count;
}

static uint64 hash_waits(const Bytes *waits, int count) {
    uint64 hash = 0;
    for (int i = 0; i < count; i++) hash = hash_bytes_extended((const uint8 *)waits[i].data, waits[i].length, hash);
    return hash;
}

/* Makes a waiting process fail with a deadlock error, by removing it from the lock's queue as PostgreSQL's own detector
 * does. It does nothing unless the process is still in the same wait: for this lock, and since that time.
 */
static void fail_as_deadlocked(PGPROC *process, LOCKTAG tag, TimestampTz since) {
    uint32 hash = LockTagHashCode(&tag);
    LWLockAcquire(LockHashPartitionLock(hash), LW_EXCLUSIVE);
    LOCK *lock = process->waitLock;
    bool is_same = since == 0 || (TimestampTz)pg_atomic_read_u64(&process->waitStart) == since;
    if (lock && is_same && memcmp(&lock->tag, &tag, sizeof tag) == 0) {
        RemoveFromWaitQueue(process, hash);
        SetLatch(&process->procLatch);
    }
    LWLockRelease(LockHashPartitionLock(hash));
}

static void end_wait(Bytes cell) {
    StringInfoData wait;
    initReadOnlyStringInfo(&wait, (char *)cell.data, cell.length);
    pid_t pid = pq_getmsgint(&wait, 4);
    pq_getmsgint(&wait, 4);
    TimestampTz since = pq_getmsgint64(&wait) + time_t_to_timestamptz(0);
    LOCKTAG tag;
    pq_copymsgbytes(&wait, &tag, sizeof tag);
    for (int i = 0; i < MaxBackends; i++) {
        PGPROC *each = GetPGProcByNumber(i);
        if (leader_of(each)->pid == pid) fail_as_deadlocked(each, tag, since);
    }
}

void ourodb_launcher(Datum argument) {
    pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
    pqsignal(SIGHUP, SignalHandlerForConfigReload);
    /* The postmaster sends SIGUSR1 when a worker that we started has ended. PostgreSQL installs this handler only in
     * workers with a database connection, and the launcher has none.
     */
    pqsignal(SIGUSR1, procsignal_sigusr1_handler);
    BackgroundWorkerUnblockSignals();
    MemoryContextSwitchTo(AllocSetContextCreate(TopMemoryContext, "OuroDB launcher", ALLOCSET_DEFAULT_SIZES));
    uint32 started = 0;
    bool is_open = false, is_asking = false;
    for (uint64 hash = 0; !ShutdownRequestPending; MemoryContextReset(CurrentMemoryContext)) {
        keep_applier();
        cancel_for_replay();
        if (!notifier || GetBackgroundWorkerPid(notifier, &(pid_t){0}) == BGWH_STOPPED)
            start("OuroDB notifier", "ourodb_notifier", 0, &notifier);
        Bytes *waits;
        int count = list_waits(&waits);
        uint64 former_hash = hash;
        hash = hash_waits(waits, count);
        if (!is_asking || hash != former_hash)
            gateway_call((Request){.verb = VERB_WATCH,
                                   .flags = is_open ? FLAG_IS_OPEN : 0,
                                   .proxies_started = started,
                                   .server = server_number},
                         waits, count);
        Reply reply;
        is_asking = !gateway_take_reply(LOOK_MS, &reply);
        if (is_asking) continue;
        /* Start lock proxies, the workers that hold sessions' table locks on this server, up to the total that the
         * gateway wants. A start that finds no free worker slot still counts: the gateway notices that no proxy has
         * reported, and raises the total.
         */
        for (; started < reply.proxies_needed; started++) start(LOCK_PROXY_NAME, "ourodb_lock_proxy", 0, NULL);
        for (int i = 0; i < reply.count; i++) end_wait(reply.cells[i]);
        if (!is_open && reply.flags & FLAG_MORE) servers_open();
        is_open |= reply.flags & FLAG_MORE;
    }
}

/* Rewords PostgreSQL's error about a conflict with recovery. Outside a standby cluster, that error can only come
 * from the launcher, which has cancelled a transaction that blocked the replay of another server's DDL.
 */
static void on_log(ErrorData *error) {
    if (!is_standby && error->message_id && strstr(error->message_id, "due to conflict with recovery")) {
        error->message = pstrdup("could not serialize access due to DDL on another server");
        error->detail = pstrdup("It has changed the same name or object as this transaction.");
        error->hint = pstrdup("Run the transaction again.");
    }
    if (is_standby && error->sqlerrcode == ERRCODE_DATABASE_DROPPED)
        error->detail = pstrdup("The primary has dropped, renamed or copied this database, or has locked more of its "
                                "tables at once than this server can.");
    if (next_log_hook) next_log_hook(error);
}

void launcher_init(void) {
    replay_delay_init();
    BackgroundWorker worker = worker_named("OuroDB launcher", "ourodb_launcher");
    RegisterBackgroundWorker(&worker);
    next_log_hook = emit_log_hook;
    emit_log_hook = on_log;
}
