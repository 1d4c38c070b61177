/* Marks the tables whose xmin is read, so that only their writers pay for global ids.
 *
 * Until then a row has its writer's bound (writers.c) in place of an id, and two versions may have the same. That would
 * fool optimistic locking. So a mark counts for readers only once no commit can miss it:
 *
 * 1. It is stored as pending. A server that starts from now on reads it.
 * 2. All running servers hear of it. The commits that have looked for marks before that are waited for.
 * 3. It is stored with the present time. A reader that finds it pending does all steps itself.
 *
 * The key is XMIN_MARKS_PREFIX | u32 database | u32 table. The value is u64 time, 0 while pending | u64 floor.
 * A partitioned table's mark covers its partitions.
 */

#include "xmin_marks.h"

#include "../base/errors.h"
#include "../base/moments.h"
#include "../base/relations.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../base/status.h"
#include "../format/rows.h"
#include "global_xids.h"
#include "writers.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/partition.h"
#include "common/hashfn.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "optimizer/plancat.h"
#include "parser/parse_relation.h"
#include "parser/parsetree.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/wait_event.h"

#define XMIN_MARKS_PREFIX ((Bytes){"\0\0\0\0\0\0\0\1xmin/", 13})

enum { FILTER_BITS = 1 << 20, POLL_MS = 10, COMMITS_WAIT_MS = 30'000 };

/* Added to the database's OID in the slot of a commit that a mark waits for. */
static const uint64 AWAITED = UINT64CONST(1) << 32;

static struct {
    pg_atomic_uint32 is_loaded;
    pg_atomic_uint32 filter[FILTER_BITS / 32]; /* A Bloom filter of the marked tables, and of their databases. */
    pg_atomic_uint64 committing[MAX_BACKENDS]; /* The database of each backend's commit in flight, or 0. */
} *shared;

typedef struct {
    Oid table;
    XminMark mark;
} KnownMark;

/* The finished marks that this backend has read. They never change. */
static HTAB *known;

static bool is_committing;
static get_relation_info_hook_type next_relation_info;

static uint32 bit_of(Oid database, Oid table) { return murmurhash64((uint64)database << 32 | table) % FILTER_BITS; }

static bool filter_has(Oid table) {
    uint32 bit = bit_of(MyDatabaseId, table);
    return pg_atomic_read_u32(&shared->filter[bit / 32]) >> bit % 32 & 1;
}

static void filter_add(Oid database, Oid table) {
    uint32 bits[] = {bit_of(database, table), bit_of(database, InvalidOid)};
    for (size_t i = 0; i < lengthof(bits); i++)
        pg_atomic_fetch_or_u32(&shared->filter[bits[i] / 32], 1U << bits[i] % 32);
}

static void load_filter(void) {
    if (pg_atomic_read_membarrier_u32(&shared->is_loaded)) return;
    scratch_begin();
    for (Span rest = span_under(XMIN_MARKS_PREFIX); !span_is_empty(rest);) {
        Pair *marks;
        int count = gateway_scan(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, &rest, false, SCAN_PAIRS_MAX, &marks);
        for (int i = 0; i < count; i++) {
            uint64 numbers = bytes_word(marks[i].key, XMIN_MARKS_PREFIX.length);
            filter_add(numbers >> 32, (Oid)numbers);
        }
    }
    scratch_end();
    pg_atomic_write_membarrier_u32(&shared->is_loaded, true);
}

static List *with_ancestors(Oid table) {
    return lcons_oid(table, get_rel_relispartition(table) ? get_partition_ancestors(table) : NIL);
}

/* A commit fills its slot and then reads the filter, and serve_mark does the reverse. So one of them sees the other. */
bool xmin_marks_begin_commit(void) {
    load_filter();
    is_committing = true;
    pg_atomic_write_membarrier_u64(&shared->committing[MyProcNumber], MyDatabaseId);
    return filter_has(InvalidOid);
}

bool xmin_marks_cover(Oid table) {
    load_filter();
    foreach_oid(marked, with_ancestors(table)) {
        if (filter_has(marked)) return true;
    }
    return false;
}

static void on_transaction(XactEvent event, void *argument) {
    if (!is_committing || (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT)) return;
    pg_atomic_write_membarrier_u64(&shared->committing[MyProcNumber], 0);
    is_committing = false;
}

/* The request is a database, and a table to mark or else InvalidOid. The reply has a byte for each awaited commit. */
static void serve_mark(StringInfo request, StringInfo reply) {
    Oid database = pq_getmsgint(request, 4), table = pq_getmsgint(request, 4);
    if (OidIsValid(table)) filter_add(database, table);
    for (int backend = 0; backend < MaxBackends; backend++) {
        pg_atomic_uint64 *slot = &shared->committing[backend];
        if (OidIsValid(table)) pg_atomic_compare_exchange_u64(slot, &(uint64){database}, database + AWAITED);
        if (pg_atomic_read_u64(slot) == database + AWAITED) pq_sendbyte(reply, true);
    }
}

static bool has_awaited_commits(Oid table_to_mark) {
    uint32 request[] = {pg_hton32(MyDatabaseId), pg_hton32(table_to_mark)};
    return status_ask(ALL_SERVERS, STATUS_XMIN_MARK, request, sizeof request).replies.len > 0;
}

/* An awaited commit may need a lock of this transaction, and no detector of deadlocks sees this wait. So it has an end. */
static void tell_servers(Oid table) {
    for (int ms = 0; has_awaited_commits(ms == 0 ? table : InvalidOid); ms += POLL_MS) {
        if (ms >= COMMITS_WAIT_MS)
            ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                    errmsg("the first read of xmin in \"%s\" has waited too long for a commit", get_rel_name(table)),
                    errhint("The transaction might succeed if retried."));
        WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS, PG_WAIT_EXTENSION);
        ResetLatch(MyLatch);
        CHECK_FOR_INTERRUPTS();
    }
}

static Bytes key_of(Oid table) { return bytes_join(XMIN_MARKS_PREFIX, space_of(MyDatabaseId, table)); }

static XminMark mark_in(Bytes value) {
    if (!value.data) return (XminMark){0};
    bytes_require(value, sizeof(uint64[2]), "mark of xmin");
    return (XminMark){bytes_word(value, 0), bytes_word(value, sizeof(uint64))};
}

/* Returns the mark that is stored afterwards. Others may rely on a finished one, so that stays. */
static XminMark store_mark(Oid table, XminMark mark) {
    Pair pair = {.key = key_of(table)};
    gateway_lock(CONNECTION_SIDE, &pair, 1, LockTupleExclusive, 0);
    XminMark present = mark_in(pair.value);
    if (present.since) {
        gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
        return present;
    }
    uint64 words[] = {pg_hton64(mark.since), pg_hton64(mark.floor)};
    pair.value = (Bytes){(char *)words, sizeof words};
    gateway_commit(CONNECTION_SIDE, NULL, 0, &pair, 1);
    return mark;
}

static XminMark make_mark(Oid table) {
    if (is_standby)
        refuse("the first read of a table's xmin on a standby cluster", "Select its xmin once on the primary.");
    XminMark mark = store_mark(table, (XminMark){.floor = global_xid_first()});
    if (mark.since) return mark;
    /* Then later bounds exceed all that this table shows, also in a partition that is detached from it. */
    global_xid_pass_bounds();
    tell_servers(table);
    moment_refresh();
    mark.since = moment_durable();
    return store_mark(table, mark);
}

static XminMark find_mark(Oid table) {
    List *tables = with_ancestors(table);
    foreach_oid(marked, tables) {
        KnownMark *found = hash_search(known, &marked, HASH_FIND, NULL);
        if (found) return found->mark;
    }
    foreach_oid(marked, tables) {
        Pair stored = {.key = key_of(marked)};
        gateway_get(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, &stored, 1);
        if (mark_in(stored.value).since) return mark_in(stored.value);
    }
    return make_mark(table);
}

XminMark xmin_mark_of(Oid table) {
    HASHCTL sizes = {.keysize = sizeof(Oid), .entrysize = sizeof(KnownMark)};
    if (!known) known = hash_create("OuroDB marks of xmin", 16, &sizes, HASH_ELEM | HASH_BLOBS);
    KnownMark *found = hash_search(known, &table, HASH_FIND, NULL);
    if (found) return found->mark;
    scratch_begin();
    XminMark mark = find_mark(table);
    /* Else a statement that has yet to take its moment could reuse one from before the mark. */
    if (!is_standby && gateway_last_heard() < mark.since) moment_refresh();
    scratch_end();
    return ((KnownMark *)hash_search(known, &table, HASH_ENTER, NULL))->mark = mark;
}

void xmin_marks_before_new_table(void) {
    static LocalTransactionId done_in;
    if (done_in == MyProc->vxid.lxid || is_follower || !IsUnderPostmaster) return;
    load_filter();
    if (filter_has(InvalidOid)) global_xid_pass_bounds();
    done_in = MyProc->vxid.lxid;
}

/* A child of a table has no permissions of its own in a query. */
static bool names_xmin(PlannerInfo *root, RelOptInfo *relation) {
    while (relation && planner_rt_fetch(relation->relid, root)->perminfoindex == 0) relation = relation->parent;
    if (!relation) return false;
    RTEPermissionInfo *use = getRTEPermissionInfo(root->parse->rteperminfos, planner_rt_fetch(relation->relid, root));
    return bms_is_member(MinTransactionIdAttributeNumber - FirstLowInvalidHeapAttributeNumber, use->selectedCols) &&
           ExecCheckOneRelPerms(use);
}

/* A mark that is made only when a row is read would be later than the statement's moment. So the planner makes it. */
static void on_relation_info(PlannerInfo *root, Oid oid, bool is_parent, RelOptInfo *relation) {
    if (next_relation_info) next_relation_info(root, oid, is_parent, relation);
    if (oid < FirstNormalObjectId || is_standby || !names_xmin(root, relation)) return;
    Relation table = table_open(oid, NoLock);
    bool is_partitioned = table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE && !RelationUsesLocalBuffers(table);
    if (is_partitioned || table_is_stored(table)) xmin_mark_of(oid);
    table_close(table, NoLock);
}

void xmin_marks_init(void) {
    shared = shared_memory(sizeof *shared);
    status_handlers[STATUS_XMIN_MARK] = serve_mark;
    RegisterXactCallback(on_transaction, NULL);
    next_relation_info = get_relation_info_hook;
    get_relation_info_hook = on_relation_info;
}
