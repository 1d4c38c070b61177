/* Stores the slots, on the side connection, and tells writers whether there are any. */

#include "slots.h"

#include "../base/errors.h"
#include "../base/process_ids.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../base/workers.h"
#include "../format/rows.h"
#include "../transaction/lock_broadcasts.h"
#include "../transaction/transaction.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define SNAPSHOT_PREFIX "SLOT-"

enum { SILENCE_MS = 60 * 1000, LOOK_AGAIN_MS = 10 * 1000, POLL_US = 100 * 1000, NO_WAIT_POLLS = 5 };

static struct {
    pg_atomic_uint64 generation;       /* Rises with each new slot. */
    pg_atomic_uint64 empty_generation; /* The generation in which no database has a slot. */
    pg_atomic_flag has_trimmer;
} *shared;

/* What this backend has last found. */
static struct {
    uint64 generation;
    TimestampTz time;
    bool has_slot;
    bool wants_all_tables;
} known;

/* The names of the slots that the backend's exit has to free. */
static List *owned;

void slots_init(void) {
    shared = shared_memory(sizeof *shared);
    pg_atomic_init_u64(&shared->generation, 1);
    pg_atomic_init_flag(&shared->has_trimmer);
}

void slots_forget_trimmer(int code, Datum argument) { pg_atomic_clear_flag(&shared->has_trimmer); }

static void start_trimmer(void) {
    if (is_standby) return;
    BackgroundWorker worker = worker_named("OuroDB feed trimmer", "ourodb_trimmer");
    if (pg_atomic_test_set_flag(&shared->has_trimmer) && !RegisterDynamicBackgroundWorker(&worker, NULL))
        slots_forget_trimmer(0, 0);
}

static Bytes key_of(const char *name) { return bytes_join(feed_prefix(FEED_SLOT), (Bytes){name, strlen(name)}); }

static bool is_own(const Slot *slot) { return slot->seat == gateway_seat() && slot->pid == cluster_pid(MyProcPid); }

/* Decodes a slot, or returns NULL. A backend that has ended with its server has freed nothing. */
static Slot *slot_in(Bytes value, const ClusterState *cluster) {
    if (!value.data) return NULL;
    bytes_require(value, sizeof(Slot), "slot");
    Slot *slot = memcpy(palloc_object(Slot), value.data, sizeof(Slot));
    bool is_restored = slot->incarnation != cluster->incarnation;
    bool has_server = !is_restored && cluster_has_seat(cluster, slot->seat);
    slot->is_lost |= is_restored;
    if (slot->is_temporary) return has_server ? slot : NULL;
    bool is_silent = !is_own(slot) && TimestampDifferenceExceeds(slot->saved, GetCurrentTimestamp(), SILENCE_MS);
    if (!has_server || is_silent) slot->seat = slot->pid = 0;
    return slot;
}

List *slots_read(void) {
    List *slots = NIL;
    for (Span span = span_under(feed_prefix(FEED_SLOT)); !span_is_empty(span);) {
        Pair *pairs;
        int count = gateway_scan(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, &span, false, SCAN_PAIRS_MAX, &pairs);
        ClusterState cluster = count > 0 ? gateway_cluster() : (ClusterState){0};
        for (int i = 0; i < count; i++) {
            Slot *slot = slot_in(pairs[i].value, &cluster);
            if (slot) slots = lappend(slots, slot);
        }
    }
    return slots;
}

static void look_for_slots(uint64 generation) {
    scratch_begin();
    /* The new slot's reader may have just added a table to its publication. */
    AcceptInvalidationMessages();
    List *slots = slots_read();
    known.has_slot = known.wants_all_tables = false;
    foreach_ptr(Slot, slot, slots) {
        if (slot->database != MyDatabaseId || slot->is_lost) continue;
        known.has_slot = true;
        known.wants_all_tables |= slot->plugin != PLUGIN_PGOUTPUT;
    }
    known.generation = generation;
    known.time = GetCurrentStatementStartTimestamp();
    if (slots) start_trimmer();
    else pg_atomic_monotonic_advance_u64(&shared->empty_generation, generation);
    scratch_end();
}

bool slots_are_listening(void) {
    /* The id comes first: a new slot raises the generation, and then waits for all who have one. */
    GetTopTransactionId();
    uint64 generation = pg_atomic_read_u64(&shared->generation);
    if (generation == pg_atomic_read_u64(&shared->empty_generation)) return false;
    bool is_old = TimestampDifferenceExceeds(known.time, GetCurrentStatementStartTimestamp(), LOOK_AGAIN_MS);
    if (generation != known.generation || (known.has_slot && is_old)) look_for_slots(generation);
    return known.has_slot;
}

bool slots_want_all_tables(void) { return known.wants_all_tables; }

void slots_await_writers(Oid database) {
    pg_atomic_fetch_add_u64(&shared->generation, 1);
    List *writers = NIL;
    for (int i = 0; i < MaxBackends; i++) {
        PGPROC *each = GetPGProcByNumber(i);
        TransactionId xid = each->xid;
        if (each->databaseId == database && TransactionIdIsValid(xid)) writers = lappend_xid(writers, xid);
    }
    foreach_xid(xid, writers) XactLockTableWait(xid, NULL, NULL, XLTW_None);
}

static void unlock(void) { gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId); }

/* Locks a slot's key, and returns the slot or NULL. The caller goes on to `save` or `unlock`. */
static Slot *lock(const char *name) {
    Pair pair = {.key = key_of(name)};
    gateway_lock(CONNECTION_SIDE, &pair, 1, LockTupleExclusive, 0);
    ClusterState cluster = gateway_cluster();
    return slot_in(pair.value, &cluster);
}

/* Stores a slot, or deletes it for NULL. */
static void save(const char *name, Slot *slot) {
    if (slot) slot->saved = GetCurrentTimestamp();
    Pair pair = {key_of(name), slot ? (Bytes){(char *)slot, sizeof *slot} : NO_BYTES};
    gateway_commit(CONNECTION_SIDE, NULL, 0, &pair, 1);
    if (proc_exit_inprogress) return;
    if (!slot || !is_own(slot)) owned = list_delete(owned, makeString(pstrdup(name)));
    start_trimmer();
}

pg_noreturn static void fail(int code, const char *name, const char *problem, const char *hint) {
    unlock();
    ereport(ERROR, errcode(code), errmsg("replication slot \"%s\" %s", name, problem), hint ? errhint("%s", hint) : 0);
}

static bool is_taken(const Slot *slot) { return slot && slot->pid != 0 && !is_own(slot); }

static Slot *require_free(const char *name, Slot *slot) {
    if (!slot) fail(ERRCODE_UNDEFINED_OBJECT, name, "does not exist", NULL);
    if (is_taken(slot))
        fail(ERRCODE_OBJECT_IN_USE, name, psprintf("is active for PID %d", slot->pid),
             slot->seat == gateway_seat() ? NULL : "That process runs on another server.");
    return slot;
}

static Slot *require_usable(const char *name, Slot *slot) {
    if (require_free(name, slot)->database != MyDatabaseId)
        fail(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, name, "was not created in this database", NULL);
    if (slot->is_lost || !slot->is_ready)
        fail(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, name, "has lost changes",
             "It fell behind by ourodb.slot_timeout, filled a disk, or comes from a backup. Drop it, and copy anew.");
    return slot;
}

/* Returns the slot with this name, or NULL. */
static Slot *find(const char *name) {
    Pair pair = {.key = key_of(name)};
    gateway_get(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, &pair, 1);
    ClusterState cluster = gateway_cluster();
    return slot_in(pair.value, &cluster);
}

Slot slot_read(const char *name) { return *require_usable(name, find(name)); }

Slot slot_read_active(const char *name) {
    Slot *slot = find(name);
    if (slot) slot->seat = slot->pid = 0;
    return *require_usable(name, slot);
}

/* A temporary slot stays its maker's, until it goes. */
static void give_up(const char *name, bool drops_temporary) {
    unlock();
    Slot *slot = lock(name);
    if (!slot || !is_own(slot) || (slot->is_temporary && !drops_temporary)) {
        unlock();
        return;
    }
    slot->seat = slot->pid = 0;
    save(name, slot->is_temporary ? NULL : slot);
}

static void on_exit_of_backend(int code, Datum argument) {
    /* The server may be ending, and then adopts no DDL for which a lock could wait. */
    is_follower = true;
    foreach_node(String, name, owned) give_up(strVal(name), true);
}

static void take(Slot *slot) {
    static bool is_registered;
    if (!is_registered) before_shmem_exit(on_exit_of_backend, 0);
    is_registered = true;
    if (!list_member(owned, makeString(NameStr(slot->name)))) {
        MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
        owned = lappend(owned, makeString(pstrdup(NameStr(slot->name))));
        MemoryContextSwitchTo(caller);
    }
    slot->seat = gateway_seat();
    slot->pid = cluster_pid(MyProcPid);
    save(NameStr(slot->name), slot);
}

static void check_new(const Slot *wanted) {
    if (TransactionIdIsValid(GetTopTransactionIdIfAny()))
        ereport(ERROR, errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
                errmsg("cannot create logical replication slot in transaction that has performed writes"));
    if (list_length(slots_read()) >= max_replication_slots)
        ereport(ERROR, errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED), errmsg("all replication slots are in use"),
                errhint("Free one or increase \"max_replication_slots\"."));
}

static void start_at_present(Slot *wanted) {
    lock_broadcasts_take((LockRequest){.tag.locktag_field1 = MyDatabaseId, .kind = REQUEST_NO_WRITERS});
    lock_broadcasts_release();
    slots_await_writers(MyDatabaseId);
    wanted->confirmed = lsn_behind(moment_durable());
}

static void start_at_slot(Slot *wanted, const char *source) {
    Slot original = slot_read_active(source);
    if (original.plugin == PLUGIN_PGOUTPUT && wanted->plugin != PLUGIN_PGOUTPUT)
        refuse("copying a slot of pgoutput to another plugin",
               "Only the published changes were kept for that slot. Create a new one.");
    wanted->confirmed = original.confirmed;
    wanted->restart = original.restart;
}

/* A source is read again: it may have moved on, and the trimmer behind it, before its copy was stored. */
static void make_ready(Slot *wanted, const char *source) {
    const char *name = NameStr(wanted->name);
    if (source) start_at_slot(wanted, source);
    else start_at_present(wanted);
    wanted->is_ready = true;
    wanted->is_lost = require_free(name, lock(name))->is_lost;
    if (wanted->is_temporary) take(wanted);
    else save(name, wanted);
}

Slot slot_create(Slot wanted, const char *source) {
    const char *name = NameStr(wanted.name);
    check_new(&wanted);
    wanted.database = MyDatabaseId;
    wanted.incarnation = gateway_cluster().incarnation;
    if (source) start_at_slot(&wanted, source);
    else wanted.confirmed = wanted.restart = lsn_behind(moment_durable());
    Slot first = wanted;
    first.is_temporary = true;
    if (lock(name)) fail(ERRCODE_DUPLICATE_OBJECT, name, "already exists", NULL);
    take(&first);
    MemoryContext caller = CurrentMemoryContext;
    PG_TRY();
    {
        make_ready(&wanted, source);
    }
    PG_CATCH();
    {
        MemoryContextSwitchTo(caller);
        LockErrorCleanup();
        give_up(name, true);
        PG_RE_THROW();
    }
    PG_END_TRY();
    return wanted;
}

/* A reader whose client has just left needs a commit to free its slot. So even without `waits`, this polls briefly. */
static Slot *lock_when_free(const char *name, bool waits) {
    Slot *slot;
    for (int polls = 0; is_taken(slot = lock(name)) && (waits || polls++ < NO_WAIT_POLLS);) {
        unlock();
        pg_usleep(POLL_US);
        CHECK_FOR_INTERRUPTS();
    }
    return slot;
}

void slot_drop(const char *name, bool waits) {
    require_free(name, lock_when_free(name, waits));
    save(name, NULL);
}

void slot_set_failover(const char *name, bool fails_over) {
    Slot *slot = require_usable(name, lock(name));
    slot->fails_over = fails_over;
    save(name, slot);
}

static void save_progress(const char *name, XLogRecPtr lsn, XLogRecPtr restart, bool is_last) {
    Slot *slot = require_usable(name, lock(name));
    if (!is_own(slot)) fail(ERRCODE_OBJECT_IN_USE, name, "has had another reader meanwhile", NULL);
    slot->confirmed = Max(slot->confirmed, lsn);
    slot->restart = Max(slot->restart, restart);
    if (is_last && !slot->is_temporary) slot->seat = slot->pid = 0;
    save(name, slot);
}

void slot_confirm(const char *name, XLogRecPtr lsn, XLogRecPtr restart) { save_progress(name, lsn, restart, false); }

void slot_use(const char *name, XLogRecPtr (*read)(const Slot *, void *), void *state) {
    Slot *slot = require_usable(name, lock_when_free(name, false));
    slot->snapshot = 0;
    take(slot);
    MemoryContext caller = CurrentMemoryContext;
    PG_TRY();
    {
        XLogRecPtr lsn = read(slot, state);
        save_progress(name, lsn, lsn_of_commit(time_before(lsn)), true);
    }
    PG_CATCH();
    {
        MemoryContextSwitchTo(caller);
        give_up(name, false);
        PG_RE_THROW();
    }
    PG_END_TRY();
}

void slot_lose(const Slot *slot) {
    Slot *now = lock(NameStr(slot->name));
    if (!now || now->confirmed != slot->confirmed) {
        unlock();
        return;
    }
    now->is_lost = true;
    save(NameStr(slot->name), now);
    ereport(WARNING, errmsg("replication slot \"%s\" is lost, since it is too far behind", NameStr(slot->name)));
}

void slots_drop_in(Oid database) {
    foreach_ptr(Slot, slot, slots_read()) {
        if (slot->database != database) continue;
        transaction_put(key_of(NameStr(slot->name)), NO_BYTES);
        start_trimmer();
    }
}

char *slot_snapshot_name(const Slot *slot) { return psprintf(SNAPSHOT_PREFIX "%016" PRIX64, slot->snapshot); }

Moment slot_snapshot_moment(const char *name) {
    if (strncmp(name, SNAPSHOT_PREFIX, strlen(SNAPSHOT_PREFIX)) != 0) return MOMENT_NEW;
    foreach_ptr(Slot, slot, slots_read()) {
        bool exports = slot->snapshot != 0 && slot->is_ready && !slot->is_lost && slot->database == MyDatabaseId;
        /* This server doesn't know what changed before its start. */
        exports &= time_before(slot->confirmed) >= servers_catalog_moment();
        if (exports && strcmp(slot_snapshot_name(slot), name) == 0) return time_before(slot->confirmed);
    }
    ereport(ERROR, errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("snapshot \"%s\" does not exist", name));
}
