/* Raises the cluster's transaction ids above those of a database that moves in.
 *
 * An outbox stores transaction ids, and its reader the last one that it has passed on. If the cluster went on with
 * lower ids than the source's, the reader would never see another message. PostgreSQL's remedy is `pg_resetwal -e` on a
 * stopped server. We also change only the epoch, the upper half of an id, but while the cluster serves.
 *
 * Commit timestamps are looked up by the lower half alone. So that is raised too, or the source's ids would get the
 * times of the cluster's later commits.
 *
 * The stored ceiling and the global counter simply move to the new epoch, and later servers begin above them (xids.py).
 */

#include "postgres.h"

#include "../base/gateway.h"
#include "../format/catalog_keys.h"
#include "global_xids.h"

#include "access/commit_ts.h"
#include "fmgr.h"
#include "miscadmin.h"

/* txid_current() returns a signed number, and later servers need epochs too. */
enum { EPOCH_MAX = 1 << 30 };

static uint64 epoch_of(uint64 id) { return id >> 32; }

/* Returns a copy of a stored value, in which the big-endian 64-bit xid at `offset` has `epoch` as its upper 32 bits. */
static Bytes with_epoch(Bytes value, Size offset, uint64 epoch) {
    Bytes copy = bytes_copy(CurrentMemoryContext, value);
    memcpy((char *)copy.data + offset, &(uint32){pg_hton32(epoch)}, sizeof(uint32));
    return copy;
}

static void raise_lower_half(Bytes counter, TransactionId source) {
    uint64 next = bytes_word(counter, sizeof next);
    next = pg_hton64(Max(next, epoch_of(next) << 32 | (source & ~1)));
    memcpy((char *)counter.data + sizeof next, &next, sizeof next);
}

/* Makes all ids that are given out from now on greater than this one. `ouro import` declares it in pg_temp, so later
 * releases have to keep its name. A rollback doesn't undo it.
 */
PG_FUNCTION_INFO_V1(ourodb_raise_xids);
Datum ourodb_raise_xids(PG_FUNCTION_ARGS) {
    uint64 passed = epoch_of(DatumGetUInt64(PG_GETARG_DATUM(0)));
    if (!superuser())
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("must be superuser to raise transaction ids"));
    if (passed > EPOCH_MAX)
        ereport(ERROR, errcode(ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE),
                errmsg("OuroDB cannot raise its transaction ids beyond epoch %d", EPOCH_MAX));
    if (track_commit_timestamp) global_xid_first();
    /* Lock the counter of global xids before the ceiling, the stored upper bound of local xids. A starting server locks
     * them in the same order, so the two can't deadlock.
     */
    Pair counter = {.key = XID_COUNTER_KEY}, ceiling = {.key = XID_CEILING_KEY};
    gateway_lock(CONNECTION_SIDE, &counter, 1, LockTupleExclusive, 0);
    if (counter.value.data) counter.value = bytes_copy(CurrentMemoryContext, counter.value);
    if (counter.value.data) raise_lower_half(counter.value, DatumGetUInt64(PG_GETARG_DATUM(0)));
    gateway_lock(CONNECTION_SIDE, &ceiling, 1, LockTupleExclusive, 0);
    bytes_require(ceiling.value, sizeof(uint64), "ceiling of transaction ids");
    uint64 highest = epoch_of(bytes_word(ceiling.value, 0));
    /* The next xid that clients would see comes from the counter of global xids. If the counter doesn't exist yet,
     * global_xids.c will start it one epoch above `highest`, the epoch of the stored ceiling of local xids.
     */
    uint64 current = counter.value.data ? epoch_of(bytes_word(counter.value, sizeof(uint64))) : highest + 1;
    if (current > passed) {
        if (counter.value.data) gateway_commit(CONNECTION_SIDE, NULL, 0, &counter, 1);
        else gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
        PG_RETURN_VOID();
    }
    /* `passed` is the epoch of the xids of the database that is being imported. Leave the whole next epoch unused, as a
     * margin for later xids of that source, so that pg_xact_status() mistakes none of them for one of ours.
     */
    uint64 epoch = Max(passed + 2, highest + 1);
    Pair writes[3] = {{XID_CEILING_KEY, with_epoch(ceiling.value, 0, epoch)},
                      {XID_BASE_KEY, {(char *)&(uint64){pg_hton64(epoch)}, sizeof epoch}}};
    int count = 2;
    if (counter.value.data) writes[count++] = (Pair){counter.key, with_epoch(counter.value, sizeof(uint64), epoch + 1)};
    gateway_commit(CONNECTION_SIDE, NULL, 0, writes, count);
    PG_RETURN_VOID();
}
