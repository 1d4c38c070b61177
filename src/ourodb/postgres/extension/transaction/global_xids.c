/* Takes global transaction ids from the gateway, commits them, and reads which are open.
 *
 * kv/gateway/servers/global_xids.py has the protocol. The gateway aborts the id of a backend that leaves. If a whole
 * server ends, its ids stay open as *orphans*, until a reader meets them.
 */

#include "global_xids.h"

#include "../base/errors.h"
#include "../base/moments.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../format/rows.h"
#include "buffer.h"
#include "writers.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"

/* The last 32 bits of each backend's id, for the views. */
static volatile TransactionId *running;

static struct {
    bool has_asked;
    bool has_stored_bounds;
    bool has_snapshot;
    uint64 id;
    TransactionId avoided;
    List *local_savepoints, *global_savepoints;
} own;

static Bytes key_of(Bytes prefix, uint64 id) {
    return bytes_join(prefix, (Bytes){(char *)&(uint64){pg_hton64(id)}, sizeof id});
}

static Bytes id_in(Bytes key) { return bytes_from(key, key.length - sizeof(uint64)); }

uint64 global_xid_after(uint64 id) {
    FullTransactionId next = FullTransactionIdFromU64(id);
    FullTransactionIdAdvance(&next);
    return next.value;
}

/* Returns the initial value of the stored counter of global xids: the first id, the next id, and the cluster's
 * incarnation. Global ids must exceed all local ones, so they begin in the epoch after that of the latest server, which
 * xids.py leaves unused. Servers begin their local xids XIDS_APART from each other. The lower 32 bits begin halfway
 * between two such starts, so that they don't soon equal a local xid. The first id is never given out: it is the
 * bound of all writers so far, and lies below the xmin of later snapshots.
 */
static Bytes new_counter(void) {
    Pair ceiling = {.key = XID_CEILING_KEY};
    gateway_get(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, &ceiling, 1);
    bytes_require(ceiling.value, sizeof(uint64), "ceiling of transaction ids");
    uint64 last = bytes_word(ceiling.value, 0);
    TransactionId low = Min(Max((uint32)(last + XIDS_APART / 2), 4), PG_UINT32_MAX - 2) & ~1;
    uint64 first = FullTransactionIdFromEpochAndXid((last >> 32) + 1, low).value;
    uint64 words[] = {pg_hton64(first), pg_hton64(first + 2), pg_hton64(gateway_cluster().incarnation)};
    return bytes_copy(CurrentMemoryContext, (Bytes){(char *)words, sizeof words});
}

uint64 global_xid_first(void) {
    Pair counter = {.key = XID_COUNTER_KEY};
    gateway_get(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, &counter, 1);
    if (!counter.value.data) {
        gateway_lock(CONNECTION_SIDE, &counter, 1, LockTupleExclusive, 0);
        if (!counter.value.data) counter.value = new_counter();
        gateway_commit(CONNECTION_SIDE, NULL, 0, &counter, 1);
    }
    return bytes_word(counter.value, 0);
}

uint64 global_xid_assign(void) {
    if (own.id) return own.id;
    /* Like PostgreSQL's function, this gives the transaction a local id too. The views find the global one by it. */
    GetTopTransactionId();
    scratch_begin();
    if (!writers_know_xids()) global_xid_first();
    own.has_asked = true;
    uint64 id = gateway_begin_xid(0);
    running[MyProcNumber] = own.id = (TransactionId)id == own.avoided ? gateway_begin_xid(0) : id;
    writers_note_next_xid(global_xid_after(own.id));
    scratch_end();
    return own.id;
}

uint64 global_xid_if_assigned(void) { return own.id; }

/* A row is most often of the latest savepoint. */
TransactionId global_xid_of_savepoint(TransactionId local, bool takes) {
    for (int at = list_length(own.local_savepoints) - 1; at >= 0; at--) {
        if (lfirst_xid(list_nth_cell(own.local_savepoints, at)) == local)
            return lfirst_xid(list_nth_cell(own.global_savepoints, at));
    }
    if (!takes) return own.id;
    global_xid_assign();
    scratch_begin();
    TransactionId global = gateway_begin_xid(FLAG_GIVE_UP);
    scratch_end();
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    own.global_savepoints = lappend_xid(own.global_savepoints, global);
    own.local_savepoints = lappend_xid(own.local_savepoints, local);
    MemoryContextSwitchTo(caller);
    return global;
}

List *global_xids_of_savepoints(void) { return own.global_savepoints; }

void global_xid_before_write(void) {
    if (!own.id) writer_begin();
}

TransactionId global_xid_for_row(void) {
    if (own.id) return own.id;
    writer_begin();
    own.has_stored_bounds = true;
    return writers_next_xid();
}

bool global_xid_has_stored_bounds(void) { return own.has_stored_bounds; }

void global_xid_pass_bounds(void) {
    scratch_begin();
    if (!writers_know_xids()) global_xid_first();
    writers_announce(global_xid_after(gateway_begin_xid(FLAG_GIVE_UP)));
    scratch_end();
}

void global_xid_prepare_feed(void) {
    if (!own.id && !writer_try_local_xid()) global_xid_assign();
}

void global_xid_avoid(TransactionId xmin) { own.avoided = xmin; }

TransactionId global_xid_from_local(TransactionId xid) {
    for (int backend = 0; TransactionIdIsValid(xid) && backend < MaxBackends; backend++) {
        TransactionId global = running[backend];
        if (TransactionIdIsValid(global) && GetPGProcByNumber(backend)->xid == xid) return global;
    }
    return xid;
}

static TransactionId local_id_of(TransactionId xid) {
    for (int backend = 0; TransactionIdIsValid(xid) && backend < MaxBackends; backend++) {
        TransactionId local = running[backend] == xid ? GetPGProcByNumber(backend)->xid : InvalidTransactionId;
        if (TransactionIdIsValid(local)) return local;
    }
    return xid;
}

/* Computes age(xid) from the counter of global xids. Returns false if `xid` isn't the lower 32 bits of a global id.
 * PostgreSQL's age() measures from one fixed xid throughout a transaction, so the counter too is read only once in
 * each.
 */
static bool age_by_global_counter(TransactionId xid, bool is_xmin, int32 *age) {
    static LocalTransactionId read_in;
    static uint64 first, next;
    bool is_local = TransactionIdFollowsOrEquals(xid, TransamVariables->oldestClogXid) &&
                    TransactionIdPrecedesOrEquals(xid, ReadNextTransactionId());
    if (!TransactionIdIsNormal(xid) || (is_local && !is_xmin)) return false;
    if (read_in != MyProc->vxid.lxid) {
        Pair counter = {.key = XID_COUNTER_KEY};
        gateway_get(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, &counter, 1);
        first = counter.value.data ? bytes_word(counter.value, 0) : 0;
        next = counter.value.data ? bytes_word(counter.value, sizeof first) : 0;
        read_in = MyProc->vxid.lxid;
    }
    /* `next` was read once, and the transaction may since have met newer ids, so allow BLOCK_XIDS beyond it. Compare
     * only the lower 32 bits, since importing a database may have raised the epoch of `next` but not of `first`.
     */
    if (next == 0 || (uint32)(xid - first) >= (uint32)(next - first) + (uint64)BLOCK_XIDS) return false;
    *age = (TransactionId)(own.id ? own.id : next) - xid;
    /* Applications take age(xmin) = 0 to mean that this transaction wrote the row. Without a global id of our own, an
     * xid at or after `next` is another transaction's, so make its age negative and never 0.
     */
    if (!own.id && *age <= 0) --*age;
    return true;
}

int32 global_xid_age(TransactionId xid, bool is_xmin) {
    int32 age;
    if (age_by_global_counter(xid, is_xmin, &age)) return age;
    return DatumGetInt32(DirectFunctionCall1(xid_age, TransactionIdGetDatum(local_id_of(xid))));
}

/* Aborts those of the open global xids whose server has ended, and returns whether there were any. `open` has their
 * stored pairs: the key ends with the xid, and the value names the seat (registration) of the server that runs it.
 */
static bool abort_orphans(List *open) {
    ClusterState cluster = open ? gateway_cluster() : (ClusterState){0};
    Bytes *ids = palloc_array(Bytes, list_length(open));
    int count = 0;
    foreach_ptr(Pair, pair, open) {
        if (!cluster_has_seat(&cluster, bytes_word(pair->value, 0))) ids[count++] = id_in(pair->key);
    }
    if (count > 0) gateway_abort_xids(ids, count);
    return count > 0;
}

/* Returns the stored pairs of the global xids from `least` on that are open as of `moment`, and sets `counter` to the
 * value of the xid counter. The counter's key sorts right after their keys, so one scan reads both.
 */
static List *read_open_ids(Moment moment, uint64 least, Bytes *counter) {
    List *open = NIL;
    for (Span span = {key_of(OPEN_XIDS_PREFIX, least), span_under(XID_COUNTER_KEY).end}; !span_is_empty(span);) {
        Pair *pairs;
        int count = gateway_scan(CONNECTION_MAIN, &moment, &span, false, PAGE_ROWS_MAX, &pairs);
        for (int i = 0; i < count; i++) {
            if (bytes_equal(pairs[i].key, XID_COUNTER_KEY)) *counter = pairs[i].value;
            else open = lappend(open, &pairs[i]);
        }
    }
    return open;
}

/* Makes a snapshot account for open writers without a global xid. Each has a bound, the next global xid when it began
 * to write, and xmin is lowered to the least bound. A client may also note this snapshot's xmax, and assume that these
 * writers have ended once a later xmin reaches it. So xmax must exceed every bound. If it doesn't, use up one xid, list
 * the old xmax as open, and advance xmax.
 */
static void add_writers(GlobalSnapshot *snapshot, Moment moment, uint64 first) {
    WriterBounds writers = writers_at(moment, snapshot->xmax);
    if (writers.least == 0) return;
    snapshot->xmin = Min(snapshot->xmin, Max(writers.least, first));
    if (Max(writers.greatest, first) < snapshot->xmax) return;
    gateway_begin_xid(FLAG_GIVE_UP);
    snapshot->open[snapshot->open_count++] = snapshot->xmax;
    snapshot->xmax = global_xid_after(snapshot->xmax);
}

GlobalSnapshot global_snapshot_at(Moment moment) {
    /* Each finished xid leaves a tombstone of its "open" key, which slows scans. The oldest open xid never falls as
     * time goes on. So remember it, and let a snapshot at the same or a later timestamp start its scan there.
     */
    static Moment last_moment;
    static uint64 last_oldest;
    if (moment_is_past(moment)) refuse("pg_current_snapshot() under ourodb.as_of", "Reset that setting first.");
    own.has_snapshot = true;
    Bytes counter = NO_BYTES;
    List *open = read_open_ids(moment, moment >= last_moment ? last_oldest : 0, &counter);
    uint64 first = counter.data ? bytes_word(counter, 0) : global_xid_first();
    GlobalSnapshot snapshot = {.xmax = counter.data ? bytes_word(counter, sizeof first) : first + 2,
                               .open = palloc_array(uint64, list_length(open) + 1)};
    foreach_ptr(Pair, pair, open) {
        uint64 id = bytes_word(id_in(pair->key), 0);
        if (id >= first) snapshot.open[snapshot.open_count++] = id;
    }
    last_moment = moment;
    last_oldest = snapshot.xmin = snapshot.open_count > 0 ? snapshot.open[0] : snapshot.xmax;
    add_writers(&snapshot, moment, first);
    abort_orphans(open);
    return snapshot;
}

bool global_snapshot_was_shown(void) { return own.has_snapshot; }

XidOutcome global_xid_outcome(uint64 id) {
    if (!writers_know_xids()) global_xid_first();
    Moment moment = MOMENT_NEW;
    moment_refresh();
    Pair pairs[] = {
        {.key = key_of(ABORTED_XIDS_PREFIX, id)}, {.key = key_of(OPEN_XIDS_PREFIX, id)}, {.key = XID_COUNTER_KEY}};
    gateway_get(CONNECTION_MAIN, &moment, pairs, lengthof(pairs));
    Pair aborted = pairs[0], open = pairs[1], counter = pairs[2];
    bytes_require(counter.value, 2 * sizeof id, "counter of transaction ids");
    uint64 first = bytes_word(counter.value, 0), next = bytes_word(counter.value, sizeof id);
    if (id >= next) return XID_IN_FUTURE;
    if (id < first) return XID_FORGOTTEN;
    if (open.value.data) return abort_orphans(list_make1(&open)) ? global_xid_outcome(id) : XID_IN_PROGRESS;
    if (id + XID_OUTCOMES_KEPT < next) return XID_FORGOTTEN;
    return aborted.value.data ? XID_ABORTED : XID_COMMITTED;
}

void global_xid_before_commit(void) {
    if (!own.id) return;
    Pair open = {.key = key_of(OPEN_XIDS_PREFIX, own.id)};
    gateway_lock(CONNECTION_MAIN, &open, 1, LockTupleExclusive, 0);
    if (!open.value.data)
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("another server has aborted transaction " UINT64_FORMAT, own.id),
                errhint("The transaction might succeed if retried."));
    buffer_put(open.key, NO_BYTES, FirstCommandId);
}

void global_xid_end(bool is_in_store) {
    writer_end(is_in_store);
    if (own.has_asked) {
        running[MyProcNumber] = InvalidTransactionId;
        gateway_end_xid(own.id && is_in_store);
    }
    memset(&own, 0, sizeof own);
}

void global_xids_init(void) {
    running = shared_memory(MAX_BACKENDS * sizeof *running);
    writers_init();
}
