/* Sends a transaction's notifications at its commit, and repeats those of other servers in the *notifier*.
 *
 * PostgreSQL keeps its own list to itself, so this file keeps another. Like PostgreSQL, it folds a transaction's equal
 * notifications into the first. A message is its Sender, and then channels and payloads in turn.
 *
 * Two commits that change one row must be heard in their order, but the store frees the row before the notifications
 * leave. So for each row that it has locked for writing, a commit with payloads takes a *delivery lock*, on an unused
 * key beside the row, and keeps it until all servers have queued them. Its only rivals have committed already.
 */

#include "notifications.h"

#include "../base/builtins.h"
#include "../base/gateway.h"
#include "../base/moments.h"
#include "../base/process_ids.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../base/status.h"
#include "../base/workers.h"
#include "../transaction/buffer.h"
#include "../transaction/lock_broadcasts.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/async.h"
#include "common/hashfn.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"
#include "utils/resowner.h"

enum { IDLE_MS = 60 * 1000, DELIVERY_LOCKS_MAX = 100 * 1000 };

typedef struct {
    SubTransactionId subtransaction;
    Bytes texts[2]; /* Channel and payload, with their final zeros. */
} Notification;

typedef struct {
    Oid database;
    pid_t pid;
} Sender;

static struct {
    List *list;
    HTAB *set;    /* Points to the same notifications. */
    Bytes *cells; /* Room for one message, once the commit is announced. */
} pending;

/* By the numbers of the backends: the database of each that has run LISTEN. */
static volatile Oid *listeners;

static Bytes with_zero(const char *text) { return (Bytes){text, strlen(text) + 1}; }

static uint32 hash_texts(const void *key, Size size) {
    const Bytes *texts = (*(Notification *const *)key)->texts;
    return hash_combine(hash_bytes((const uint8 *)texts[0].data, texts[0].length),
                        hash_bytes((const uint8 *)texts[1].data, texts[1].length));
}

static int compare_texts(const void *key, const void *other_key, Size size) {
    const Bytes *texts = (*(Notification *const *)key)->texts, *others = (*(Notification *const *)other_key)->texts;
    return !bytes_equal(texts[0], others[0]) || !bytes_equal(texts[1], others[1]);
}

static void note(const char *channel, const char *payload) {
    Notification *one =
        &(Notification){GetCurrentSubTransactionId(), {with_zero(channel), with_zero(payload ? payload : "")}};
    HASHCTL layout = {.keysize = sizeof one,
                      .entrysize = sizeof one,
                      .hash = hash_texts,
                      .match = compare_texts,
                      .hcxt = TopTransactionContext};
    if (!pending.set)
        pending.set =
            hash_create("notifications", 16, &layout, HASH_ELEM | HASH_FUNCTION | HASH_COMPARE | HASH_CONTEXT);
    if (hash_search(pending.set, &one, HASH_FIND, NULL)) return;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    one = memcpy(palloc_object(Notification), one, sizeof *one);
    for (size_t i = 0; i < lengthof(one->texts); i++) one->texts[i] = bytes_copy(TopTransactionContext, one->texts[i]);
    pending.list = lappend(pending.list, one);
    hash_search(pending.set, &one, HASH_ENTER, NULL);
    MemoryContextSwitchTo(caller);
}

void notifications_add(const char *channel, const char *payload) {
    Async_Notify(channel, payload);
    note(channel, payload);
}

Datum notifications_pg_notify(PG_FUNCTION_ARGS) {
    Datum nothing = pg_notify(fcinfo);
    note(TextDatumGetCString(PG_GETARG_DATUM(0)), PG_ARGISNULL(1) ? "" : TextDatumGetCString(PG_GETARG_DATUM(1)));
    return nothing;
}

static void stop_listening(int code, Datum argument) { listeners[MyProcNumber] = InvalidOid; }

void notifications_note_statement(Node *statement) {
    if (IsA(statement, NotifyStmt)) note(((NotifyStmt *)statement)->conditionname, ((NotifyStmt *)statement)->payload);
    if (!IsA(statement, ListenStmt) || OidIsValid(listeners[MyProcNumber])) return;
    before_shmem_exit(stop_listening, 0);
    listeners[MyProcNumber] = MyDatabaseId;
}

static bool has_payloads(void) {
    foreach_ptr(Notification, one, pending.list) {
        if (one->texts[1].data[0] != '\0') return true;
    }
    return false;
}

/* Returns the unused key whose lock orders the notifications of a row's writers. It begins like the row's key, so as to
 * lie near the row, and ends with a hash of that key.
 */
static Pair delivery_lock_of(Bytes key) {
    uint64 hash = hash_bytes_extended((const uint8 *)key.data, key.length, 0);
    Bytes prefix = {key.data, Min(key.length, DELIVERY_PREFIX_BYTES)};
    return (Pair){.key = bytes_join(prefix, (Bytes){(char *)&hash, sizeof hash})};
}

static void take_delivery_locks(void) {
    Pair batch[BATCH_KEYS_MAX];
    int count = 0, room = Min(DELIVERY_LOCKS_MAX, gateway_keys_max());
    foreach_ptr(Space, space, buffer_spaces()) {
        if (space_is_private(space)) continue;
        TreePlace gap = buffer_start(space);
        for (BufferItem *item; room > 0 && (item = buffer_step(&gap, false));) {
            if (!item->grant || item->grant->mode < LockTupleNoKeyExclusive) continue;
            batch[count++] = delivery_lock_of(item->key);
            room--;
            if (count < BATCH_KEYS_MAX) continue;
            gateway_lock(CONNECTION_NOTIFY, batch, count, LockTupleExclusive, 0);
            count = 0;
        }
    }
    if (count > 0) gateway_lock(CONNECTION_NOTIFY, batch, count, LockTupleExclusive, 0);
}

/* Prepares the sending of the transaction's notifications, which follows the commit and then must not fail. So the
 * locks that order them and the memory are taken now, and the gateway is told that notifications will come. A gateway
 * that is shutting down either refuses that, which aborts the transaction, or waits until it has them all.
 */
void notifications_before_commit(void) {
    if (!pending.list) return;
    if (has_payloads()) take_delivery_locks();
    int count = 1 + 2 * Min(list_length(pending.list), NOTIFICATIONS_MAX);
    Bytes *cells = MemoryContextAlloc(TopTransactionContext, count * sizeof(Bytes));
    gateway_call((Request){.verb = VERB_NOTIFY, .flags = FLAG_MORE}, NULL, 0);
    pending.cells = cells;
    for (Reply reply; !gateway_take_reply(IDLE_MS, &reply);) continue;
}

/* Sends the committed transaction's notifications to the other servers, in messages of bounded size. After each it
 * waits until all servers have queued that message, so a large commit overflows no buffer.
 */
static void send_pending(void) {
    /* If this commit had DDL, mark it as applied on this server before waiting. A server's notifier, which queues
     * others' notifications, first waits until its server has applied all committed DDL. Two backends on different
     * servers that had both committed DDL and notified would otherwise each wait for the other's notifier for ever.
     */
    lock_broadcasts_adopt_entry();
    Sender sender = {MyDatabaseId, cluster_pid(MyProcPid)};
    pending.cells[0] = (Bytes){(char *)&sender, sizeof sender};
    int count = 0, size = 0;
    foreach_ptr(Notification, one, pending.list) {
        memcpy(pending.cells + 1 + 2 * count++, one->texts, sizeof one->texts);
        size += one->texts[0].length + one->texts[1].length;
        bool is_last = one == llast(pending.list);
        if (!is_last && count < NOTIFICATIONS_MAX && size < NOTIFICATION_BYTES_MAX) continue;
        gateway_call((Request){.verb = VERB_NOTIFY, .flags = is_last ? 0 : FLAG_MORE}, pending.cells, 1 + 2 * count);
        gateway_pass_reply();
        count = size = 0;
    }
}

/* Sends the notifications after a commit, or withdraws their announcement after an abort. It runs only once PostgreSQL
 * has released the transaction's locks. Sending waits for the other servers' notifier workers, and this server's
 * notifier needs a lock that a notifying commit holds, so two servers could otherwise wait for each other.
 */
static void on_release(ResourceReleasePhase phase, bool is_commit, bool is_top_level, void *argument) {
    if (phase != RESOURCE_RELEASE_AFTER_LOCKS || !pending.set || CurrentResourceOwner != TopTransactionResourceOwner)
        return;
    if (pending.cells && is_commit) send_pending();
    else if (pending.cells) gateway_call((Request){.verb = VERB_NOTIFY}, NULL, 0);
    gateway_unlock(CONNECTION_NOTIFY, InvalidSubTransactionId);
    memset(&pending, 0, sizeof pending);
}

static void on_subtransaction(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument) {
    while (event == SUBXACT_EVENT_ABORT_SUB && pending.list &&
           ((Notification *)llast(pending.list))->subtransaction >= own) {
        hash_search(pending.set, &llast(pending.list), HASH_REMOVE, NULL);
        pending.list = list_delete_last(pending.list);
    }
}

static bool has_listeners(Oid database) {
    for (int i = 0; i < MaxBackends; i++) {
        if (listeners[i] == database) return true;
    }
    return false;
}

static void end_listeners(void) {
    for (int i = 0; i < MaxBackends; i++) {
        pid_t pid = GetPGProcByNumber(i)->pid;
        if (!OidIsValid(listeners[i]) || pid == 0) continue;
        ereport(LOG, errmsg("the session %d ends, because it may have missed a notification", pid));
        kill(pid, SIGTERM);
    }
}

/* Commits the notifier's transaction under the database and process id of the remote session that notified, so that
 * PostgreSQL queues the notifications as that session's. One notifier serves all databases, so it is connected to none.
 * If a local session has the same process id, it would take the notifications for its own, so then they keep the
 * notifier's id.
 */
static void commit_as(Sender sender) {
    /* A notifying commit takes this lock, and may have to wait for it. Take it now: once MyProcPid is changed, the
     * process no longer counts as the owner of its latch, and can't wait.
     */
    LockSharedObject(DatabaseRelationId, InvalidOid, 0, AccessExclusiveLock);
    pid_t own = MyProcPid;
    MyDatabaseId = sender.database;
    if (!BackendPidGetProc(sender.pid)) MyProcPid = sender.pid;
    PG_TRY();
    {
        CommitTransactionCommand();
    }
    PG_FINALLY();
    {
        MyDatabaseId = InvalidOid;
        MyProcPid = own;
    }
    PG_END_TRY();
}

/* Queues another server's notifications for the local listeners, if their database has any. The notifying commit may
 * have included DDL, which a listener must see when it is woken, so this first waits until the local catalog is up to
 * date.
 */
static void deliver(const Reply *reply) {
    Sender sender;
    bytes_require(reply->cells[0], sizeof sender, "sender");
    memcpy(&sender, reply->cells[0].data, sizeof sender);
    if (!has_listeners(sender.database)) return;
    moment_refresh();
    servers_await_entry(servers_head());
    StartTransactionCommand();
    for (int i = 1; i + 1 < reply->count; i += 2) Async_Notify(reply->cells[i].data, reply->cells[i + 1].data);
    commit_as(sender);
}

/* The worker that queues other servers' notifications here. At its start it terminates all listening sessions, since an
 * earlier notifier may have died with a message that they will now never get. A reply without cells also means a loss.
 */
void ourodb_notifier(Datum argument) {
    is_follower = true;
    pqsignal(SIGTERM, die);
    BackgroundWorkerUnblockSignals();
    end_listeners();
    worker_connect(InvalidOid);
    MemoryContext memory = AllocSetContextCreate(TopMemoryContext, "OuroDB notifications", ALLOCSET_DEFAULT_SIZES);
    for (;; MemoryContextReset(memory)) {
        MemoryContextSwitchTo(memory);
        gateway_call((Request){.verb = VERB_LISTEN}, NULL, 0);
        Reply reply;
        while (!gateway_take_reply(IDLE_MS, &reply)) continue;
        if (reply.count > 0) deliver(&reply);
        else end_listeners();
    }
}

static void report_queue_usage(StringInfo request, StringInfo reply) {
    pq_sendfloat8(reply, DatumGetFloat8(pg_notification_queue_usage(&(FunctionCallInfoBaseData){0})));
}

/* Replaces pg_notification_queue_usage. Each server has its own queue, and a slow listener fills only the queue of its
 * own server, so the result is the usage of the fullest.
 */
static Datum greatest_queue_usage(PG_FUNCTION_ARGS) {
    if (local_views) return pg_notification_queue_usage(fcinfo);
    StringInfoData replies = status_ask(ALL_SERVERS, STATUS_QUEUE_USAGE, NULL, 0).replies;
    double greatest = 0;
    while (replies.cursor < replies.len) {
        double usage = pq_getmsgfloat8(&replies);
        greatest = Max(greatest, usage);
    }
    PG_RETURN_FLOAT8(greatest);
}

void notifications_init(void) {
    listeners = shared_memory(MAX_BACKENDS * sizeof(Oid));
    builtin_replace(F_PG_NOTIFY, notifications_pg_notify);
    builtin_replace(F_PG_NOTIFICATION_QUEUE_USAGE, greatest_queue_usage);
    status_handlers[STATUS_QUEUE_USAGE] = report_queue_usage;
    RegisterResourceReleaseCallback(on_release, NULL);
    RegisterSubXactCallback(on_subtransaction, NULL);
}
