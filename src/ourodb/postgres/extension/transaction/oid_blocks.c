/* Keeps two servers from giving out the same OID, while all nodes serve.
 *
 * Each server takes *blocks* of numbers from the store, and its counter must stay within one. All sessions share that
 * counter, and even a long value of a temporary table moves it, so DDL can't make room for itself in advance. Nor has
 * PostgreSQL a hook before it draws a number. So a process that has drawn one waits, if need be, until the counter is
 * in the first half of a block again. The second half is left for the one number that each process may draw before it
 * waits. If a number lies outside the server's blocks all the same, its transaction fails with 40001.
 */

#include "oid_blocks.h"

#include "../base/gateway.h"
#include "../base/release.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "oids.h"

#include "access/transam.h"

/* A commit looks for the blocks of its numbers, however many others were used meanwhile: up to half of all OIDs. */
enum { BLOCK_OIDS = 8192, BLOCKS_KEPT = 1 << 18 };

/* The first number of each of this server's blocks, as a uint64. */
static Journal *blocks;

/* If the OID `next` lies in the first half of the latest block of OIDs that this server has reserved, returns that
 * block's first OID. Otherwise returns InvalidOid.
 */
static Oid block_with_room(Oid next) {
    int64 count = journal_count(blocks);
    uint64 first;
    bool has_room = count > 0 && journal_read(blocks, count - 1, &first) && next - first < BLOCK_OIDS / 2;
    return has_room ? first : InvalidOid;
}

static bool has_room_in_block(void) { return OidIsValid(block_with_room(oids_next())); }

/* Makes sure that PostgreSQL's OID counter is in the first half of a block of OIDs that this server has reserved. If
 * not, reserves the next block in the store, and moves the counter there. The second half is a margin for the OIDs that
 * other processes draw meanwhile.
 */
static void ensure_room(void) {
    if (has_room_in_block()) return;
    /* Blocks start again at the lowest OID when the OIDs run out, and old releases can't handle reused OIDs. This call
     * is made for its side effect: it marks the stored data with a format that those releases refuse.
     */
    release_allows(CAN_REUSE_OIDS);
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
    oids_move_counter(InvalidOid, OID_MAX, first);
}

static void check_in_own_block(Oid number) {
    if (number < FirstNormalObjectId) return;
    uint64 first;
    for (int64 at = journal_count(blocks) - 1; at >= 0 && journal_read(blocks, at, &first); at--) {
        if (number - first < BLOCK_OIDS) return;
    }
    ensure_room();
    ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
            errmsg("this server has run out of its own OIDs, and %u may be another's", number),
            errhint("Run the transaction again."));
}

/* Moves the OID counter past numbers under which the store may still have keys, as of dropped tables. OIDs beyond this
 * server's block belong to other servers, so the search ends at the block's end. The counter moves at most to the
 * block's middle: there the block counts as used up, and the loop's next round reserves a new one.
 */
static void skip_taken_in_blocks(Oid database) {
    for (;;) {
        ensure_room();
        Oid next = oids_next(), first = block_with_room(next);
        if (!OidIsValid(first)) continue;
        Oid taken = oids_last_taken(database, next, first + BLOCK_OIDS - next);
        if (!OidIsValid(taken)) return;
        Oid to = Min(taken + 1, first + BLOCK_OIDS / 2);
        oids_move_counter(next, to - 1, to);
    }
}

/* The `reserve` method, which keeps later servers from repeating this server's OIDs. With blocks it has nothing to do:
 * reserving a block has already moved the stored ceiling, where the next block begins, past all of its OIDs.
 */
static void keep_ceiling(void) {}

static const OidMethods IN_BLOCKS = {
    .prepare = ensure_room,
    .check_own = check_in_own_block,
    .reserve = keep_ceiling,
    .skip_taken = skip_taken_in_blocks,
};

static void accept_number(Oid number) {}

/* A standby cluster's servers draw numbers too, as for the long values of their local catalogs. None of these reaches
 * the store, and the stored ceiling is the primary's.
 */
static const OidMethods ON_STANDBY = {
    .prepare = keep_ceiling,
    .check_own = accept_number,
    .reserve = keep_ceiling,
    .skip_taken = accept_number,
};

void oid_blocks_init(void) {
    blocks = journal_create(sizeof(uint64), BLOCKS_KEPT);
    oid_methods = is_standby ? &ON_STANDBY : &IN_BLOCKS;
}
