/* Keeps OIDs unique across servers, and across a wraparound of their counter.
 *
 * Each server takes *blocks* of numbers from the store, and its counter must stay within one. All sessions share that
 * counter, and even a long value of a temporary table moves it, so DDL can't make room for itself in advance. Nor has
 * PostgreSQL a hook before it draws a number. So a process that has drawn one waits, if need be, until the counter is
 * in the first half of a block again. The second half is left for the one number that each process may draw before it
 * waits. If a number lies outside the server's blocks all the same, its transaction fails with 40001.
 *
 * A standby cluster's servers draw numbers too, as for the long values of their local catalogs. None of these reaches
 * the store, and the stored ceiling is the primary's. So they take no blocks.
 *
 * PostgreSQL itself skips the numbers of live databases and spaces, since each has a local file. Any other that may
 * have keys has a state in the gateway's space (kv/gateway/spaces.py).
 */

#include "oids.h"

#include <limits.h>
#include <unistd.h>

#include "../base/bounds.h"
#include "../base/gateway.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../format/catalog_keys.h"

#include "access/transam.h"
#include "miscadmin.h"
#include "storage/lwlock.h"

/* A commit looks for the blocks of its numbers, however many others were used meanwhile: up to half of all OIDs. */
enum { BLOCK_OIDS = 8192, BLOCKS_KEPT = 1 << 18 };

/* The first number of each of this server's blocks, as a uint64. */
static Journal *blocks;

/* The counter wraps here, so that no sum with it overflows. */
#define LAST_OID (OID_MAX - 2 * BLOCK_OIDS)

void oids_init(void) { blocks = journal_create(sizeof(uint64), BLOCKS_KEPT); }

/* Moves the counter, unless other backends have taken it out of [first, last]. */
static void move_counter(Oid first, Oid last, Oid to) {
    Assert(first <= last && to >= FirstNormalObjectId);
    LWLockAcquire(OidGenLock, LW_EXCLUSIVE);
    Oid next = Max(TransamVariables->nextOid, FirstNormalObjectId);
    if (first <= next && next <= last) TransamVariables->nextOid = to;
    LWLockRelease(OidGenLock);
}

static Oid next_oid(void) {
    move_counter(LAST_OID, OID_MAX, FirstNormalObjectId);
    LWLockAcquire(OidGenLock, LW_SHARED);
    Oid next = TransamVariables->nextOid;
    LWLockRelease(OidGenLock);
    return Max(FirstNormalObjectId, Min(next, LAST_OID));
}

static Oid oid_in(Bytes bytes) {
    uint32 number;
    bytes_require(bytes, sizeof number, "OID");
    memcpy(&number, bytes.data, sizeof number);
    return pg_ntoh32(number);
}

/* If the OID `next` lies in the first half of the latest block of OIDs that this server has reserved, returns that
 * block's first OID. Otherwise returns InvalidOid.
 */
static Oid block_with_room(Oid next) {
    int64 count = journal_count(blocks);
    uint64 first;
    bool has_room = count > 0 && journal_read(blocks, count - 1, &first) && next - first < BLOCK_OIDS / 2;
    return has_room ? first : InvalidOid;
}

static bool has_room_in_block(void) { return OidIsValid(block_with_room(next_oid())); }

/* Makes sure that PostgreSQL's OID counter is in the first half of a block of OIDs that this server has reserved. If
 * not, reserves the next block in the store, and moves the counter there. The second half is a margin for the OIDs that
 * other processes draw meanwhile.
 */
void oids_prepare(void) {
    if (is_standby || has_room_in_block()) return;
    Pair pair = {OID_CEILING_KEY, NO_BYTES};
    gateway_lock(CONNECTION_SIDE, &pair, 1, LockTupleExclusive, 0);
    if (has_room_in_block()) {
        gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
        return;
    }
    Oid first = pair.value.data ? oid_in(pair.value) : FirstNormalObjectId;
    if (first > LAST_OID - BLOCK_OIDS) first = FirstNormalObjectId;
    uint32 stored = pg_hton32(first + BLOCK_OIDS);
    pair.value = (Bytes){(char *)&stored, sizeof stored};
    gateway_commit(CONNECTION_SIDE, NULL, 0, &pair, 1);
    *(uint64 *)journal_begin_item(blocks) = first;
    journal_finish_item(blocks);
    move_counter(InvalidOid, OID_MAX, first);
}

void oids_check_own(Oid number) {
    if (is_standby || number < FirstNormalObjectId) return;
    uint64 first;
    for (int64 at = journal_count(blocks) - 1; at >= 0 && journal_read(blocks, at, &first); at--) {
        if (number - first < BLOCK_OIDS) return;
    }
    oids_prepare();
    ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
            errmsg("this server has run out of its own OIDs, and %u may be another's", number),
            errhint("Run the transaction again."));
}

void oids_note_drawn(void) {
    /* oids_prepare may reserve a new block of OIDs, which it commits on the side connection, the backend's second one to
     * the gateway. If that connection holds locks, it is in the middle of another transaction, which this commit would
     * end. So skip the step then.
     */
    if (IsUnderPostmaster && !gateway_has_locks(CONNECTION_SIDE)) oids_prepare();
}

/* Returns the key under which the gateway records the state, such as loading or dropped, of the storage `number` in
 * `database`. If `database` is InvalidOid, `number` is a database's OID, and the key is for that whole database.
 */
static Bytes state_key(Oid database, Oid number) {
    Bytes prefix = bytes_from(space_of(database, number), OidIsValid(database) ? 0 : sizeof(Oid));
    return bytes_join(space_of(InvalidOid, InvalidOid), prefix);
}

/* Returns the highest of `count` numbers from `first` on under which the store may still have keys, or InvalidOid. They
 * are storage numbers in `database`; with InvalidOid they are OIDs of databases, which also count as taken while any of
 * their spaces is.
 */
static Oid last_taken(Oid database, Oid first, int count) {
    Assert(count > 0);
    Span span = {state_key(database, first), span_under(state_key(database, first + count - 1)).end};
    int offset = span.first.length - sizeof(Oid);
    for (Pair *found; !span_is_empty(span);) {
        if (gateway_scan(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, &span, true, 1, &found) > 0)
            return oid_in(bytes_from(found->key, offset));
    }
    return InvalidOid;
}

/* Moves the OID counter past numbers under which the store may still have keys, as of dropped tables. OIDs beyond this
 * server's block belong to other servers, so the search ends at the block's end. The counter moves at most to the
 * block's middle: there the block counts as used up, and the loop's next round reserves a new one.
 */
void oids_skip_taken(Oid database) {
    while (!is_standby) {
        oids_prepare();
        Oid next = next_oid(), first = block_with_room(next);
        if (!OidIsValid(first)) continue;
        Oid taken = last_taken(database, next, first + BLOCK_OIDS - next);
        if (!OidIsValid(taken)) return;
        Oid to = Min(taken + 1, first + BLOCK_OIDS / 2);
        move_counter(next, to - 1, to);
    }
}

pg_noreturn static void report_taken(Oid number) {
    ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
            errmsg("the counter of OIDs has wrapped around to %u, which is still in use", number),
            errhint("Run the transaction again."));
}

void oids_check_database(Oid database) {
    oids_check_own(database);
    if (OidIsValid(last_taken(InvalidOid, database, 1))) report_taken(database);
}

/* Raises 40001 if a new temporary relation has the storage number of a permanent one, as it can after an OID
 * wraparound. PostgreSQL has checked only that no temporary file has this number, since it names the two kinds of files
 * differently. We identify storage by the number alone, so look for a permanent file too.
 */
void oids_check_temporary_space(RelFileLocator locator) {
    if (access(relpathperm(locator, MAIN_FORKNUM).str, F_OK) == 0) report_taken(locator.relNumber);
}
