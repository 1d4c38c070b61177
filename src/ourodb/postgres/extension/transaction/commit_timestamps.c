/* Records when transactions have committed, and answers PostgreSQL's functions for commit timestamps.
 *
 * PostgreSQL keeps these times in local files, which know only this server's local ids and end with it. So a commit
 * also writes its ids to the store, and that key's timestamp is the answer: the same on all servers, after restarts,
 * and in the order of the commits. The keys form a ring, in which new ids overwrite old ones, so nothing trims them.
 *
 * The functions take only 32 bits. The local ids of two servers can have the same, so only global ids are recorded. A
 * null for a committed local id would be a wrong answer, so such an id is refused.
 */

#include "commit_timestamps.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/moments.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../base/timeline.h"
#include "buffer.h"
#include "funcapi.h"
#include "global_xids.h"

#include "access/commit_ts.h"
#include "access/htup_details.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/lwlock.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

/* The ring has more ids than PostgreSQL keeps by default, which is autovacuum_freeze_max_age. */
enum { RING_XIDS = 1 << 28 };

/* Up to 0.6.0, a cluster with a single server recorded its local ids, with those of savepoints. A transaction's ids within
 * one aligned group share the key of the last of them.
 */
enum { GROUP_XIDS = 1024 };

static int key_count;

/* One more than the last block of local ids that this server has noted in the store; 0: none. */
static pg_atomic_uint32 *noted_block;

static Bytes key_of(Bytes prefix, uint32 number) {
    return bytes_join(prefix, (Bytes){(char *)&(uint32){pg_hton32(number)}, sizeof number});
}

/* Writing */

static void record_id(TransactionId id) {
    uint32 stored = pg_hton32(id);
    buffer_put(key_of(COMMITTED_XIDS_PREFIX, id % RING_XIDS), (Bytes){(char *)&stored, sizeof stored}, FirstCommandId);
    key_count++;
}

/* Records in the store that this server has used the block of local xids that contains `xid`, so that rows may have
 * them as their xmin. Local xids get no commit timestamps. With this record, any server that is
 * asked for one can raise an error, instead of wrongly answering null.
 */
static void note_local_block(TransactionId xid) {
    uint32 block = xid / BLOCK_XIDS;
    if (pg_atomic_read_u32(noted_block) == block + 1) return;
    Pair pair = {.key = key_of(LOCAL_XIDS_PREFIX, block)};
    gateway_lock(CONNECTION_SIDE, &pair, 1, LockTupleExclusive, 0);
    if (pair.value.data) gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
    else gateway_commit(CONNECTION_SIDE, NULL, 0, &(Pair){pair.key, {"\1", 1}}, 1);
    pg_atomic_write_u32(noted_block, block + 1);
}

void commit_timestamps_before_commit(void) {
    key_count = 0;
    TransactionId top = GetTopTransactionIdIfAny();
    if (!track_commit_timestamp || !TransactionIdIsValid(top) || is_follower || !IsUnderPostmaster) return;
    if (buffer_spaces()) note_local_block(top);
    if (global_xid_if_assigned()) record_id(global_xid_if_assigned());
    foreach_xid(id, global_xids_of_savepoints()) record_id(id);
}

int commit_timestamps_key_count(void) { return key_count; }

/* Reading */

/* Returns the number of xids in a commit's record. As gateway_scan_timed returns it, the value has 32 bits for each
 * xid, and then the commit's timestamp.
 */
static int id_count_in(Bytes value) {
    bytes_require(value, sizeof(uint32) + sizeof(Moment), "record of a commit");
    return (value.length - sizeof(Moment)) / sizeof(uint32);
}

static TransactionId id_in(Bytes value, int place) {
    uint32 stored;
    memcpy(&stored, value.data + place * sizeof stored, sizeof stored);
    return pg_ntoh32(stored);
}

static Moment moment_in(Bytes value) { return bytes_word(value, id_count_in(value) * sizeof(uint32)); }

/* Converts a commit's timestamp in the store (a moment) to wall-clock time. Moments never go back, so after the clocks
 * were set back the two differ by offsets that the gateway knows. moment_durable is called once in each statement only
 * to fetch these offsets, so that all servers convert alike.
 */
static Datum timestamp_of(Moment moment) {
    static TimestampTz fetched_in;
    if (moment != 0 && fetched_in != GetCurrentStatementStartTimestamp()) {
        moment_durable();
        fetched_in = GetCurrentStatementStartTimestamp();
    }
    return TimestampTzGetDatum(time_of_moment(moment));
}

/* Returns the stored commit timestamp of an xid, or 0 if no record has it. A transaction's xids within one group of
 * GROUP_XIDS share the key of the last, so the scan goes on to the group's end. Keys are reused modulo RING_XIDS, so
 * the full xids in the value must be compared.
 */
static Moment stored_moment(TransactionId xid) {
    uint32 place = xid % RING_XIDS, last = place | (GROUP_XIDS - 1);
    Span rest = {key_of(COMMITTED_XIDS_PREFIX, place), key_of(COMMITTED_XIDS_PREFIX, last + 1)};
    /* Most transactions have no savepoint, and so are found under their own key. */
    for (int count_max = 1; !span_is_empty(rest); count_max = GROUP_XIDS) {
        Scanned page = gateway_scan_timed(&rest, 1, false, count_max);
        for (int i = 0; i < page.count; i++) {
            Bytes value = page.pairs[i].value;
            for (int at = id_count_in(value) - 1; at >= 0; at--) {
                if (id_in(value, at) == xid) return moment_in(value);
            }
        }
        rest.first = page.reached;
    }
    return 0;
}

static bool has_committed_here(TransactionId xid) {
    LWLockAcquire(XactTruncationLock, LW_SHARED);
    bool has_committed = TransactionIdFollowsOrEquals(xid, TransamVariables->oldestClogXid) &&
                         TransactionIdPrecedes(xid, ReadNextTransactionId()) && TransactionIdDidCommit(xid);
    LWLockRelease(XactTruncationLock);
    return has_committed;
}

/* For an xid without a stored commit timestamp. Returns if null is the right answer, which means that the xid hasn't
 * committed while track_commit_timestamp was on. Raises an error for a server's local xid, which may have committed
 * unrecorded.
 */
static void check_unrecorded(TransactionId xid, bool is_local) {
    Pair pairs[] = {{.key = key_of(LOCAL_XIDS_PREFIX, xid / BLOCK_XIDS)}, {.key = XID_COUNTER_KEY}};
    gateway_get(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, pairs, lengthof(pairs));
    Bytes counter = pairs[1].value;
    uint64 first = counter.data ? bytes_word(counter, 0) : 0;
    /* Global xids run from `first` up to the counter's next id. Importing a database may raise the epoch (upper 32
     * bits) of the next id, so the test uses only the lower ones.
     */
    bool is_global = counter.data && (uint32)(xid - first) < (uint32)(bytes_word(counter, sizeof first) - first);
    if (is_global && global_xid_is_bound(xid))
        refuse("the commit timestamp of an id from before a move, or before the first read of its table's xmin",
               "Rows that are written from now on have one.");
    if (!is_global && (is_local || pairs[0].value.data))
        refuse("the commit timestamp of a server's local transaction id, such as a catalog's xmin",
               "Store pg_current_xact_id() in the row, and ask for that id.");
}

/* Returns an xid's commit timestamp, or 0 where pg_xact_commit_timestamp() is to return null. */
static Moment commit_moment(TransactionId xid) {
    /* Check the local commit log before reading the store. In the other order, a transaction that commits in between
     * would look committed but unrecorded, and we would wrongly raise an error.
     */
    bool is_local = has_committed_here(xid);
    Moment moment = stored_moment(xid);
    if (moment != 0) return moment;
    /* The client may have learned of the commit from another server, after this server's last timestamp from the
     * oracle. So take a new timestamp, and look once more before concluding that there is no record.
     */
    moment_refresh();
    moment = stored_moment(xid);
    if (moment == 0) check_unrecorded(xid, is_local);
    return moment;
}

/* Whether we look the xid up in the store. If track_commit_timestamp is off, or the xid is a reserved one, the callers
 * leave the answer or error to PostgreSQL's own function.
 */
static bool is_tracked(TransactionId xid) { return track_commit_timestamp && TransactionIdIsNormal(xid); }

/* Builds the result row of a function for commit timestamps. If `moment` is 0, no commit was found, and all columns are
 * null. The last column is the replication origin, for which callers pass InvalidOid, since OuroDB has none.
 */
static Datum result_row(FunctionCallInfo call, Moment moment, Datum *values) {
    TupleDesc columns;
    if (get_call_result_type(call, NULL, &columns) != TYPEFUNC_COMPOSITE) elog(ERROR, "return type must be a row type");
    bool nulls[] = {moment == 0, moment == 0, moment == 0};
    return HeapTupleGetDatum(heap_form_tuple(columns, values, nulls));
}

static Datum commit_timestamp(PG_FUNCTION_ARGS) {
    if (!is_tracked(PG_GETARG_TRANSACTIONID(0))) return pg_xact_commit_timestamp(fcinfo);
    Moment moment = commit_moment(PG_GETARG_TRANSACTIONID(0));
    if (moment == 0) PG_RETURN_NULL();
    return timestamp_of(moment);
}

static Datum commit_timestamp_and_origin(PG_FUNCTION_ARGS) {
    if (!is_tracked(PG_GETARG_TRANSACTIONID(0))) return pg_xact_commit_timestamp_origin(fcinfo);
    Moment moment = commit_moment(PG_GETARG_TRANSACTIONID(0));
    return result_row(fcinfo, moment, (Datum[]){timestamp_of(moment), ObjectIdGetDatum(InvalidOid)});
}

static Datum last_commit(PG_FUNCTION_ARGS) {
    if (!track_commit_timestamp) return pg_last_committed_xact(fcinfo);
    refuse("pg_last_committed_xact()", "Store pg_current_xact_id() in your rows, and ask pg_xact_commit_timestamp().");
}

void commit_timestamps_init(void) {
    noted_block = shared_memory(sizeof *noted_block);
    pg_atomic_init_u32(noted_block, 0);
    builtin_replace(F_PG_XACT_COMMIT_TIMESTAMP, commit_timestamp);
    builtin_replace(F_PG_XACT_COMMIT_TIMESTAMP_ORIGIN, commit_timestamp_and_origin);
    builtin_replace(F_PG_LAST_COMMITTED_XACT, last_commit);
}
