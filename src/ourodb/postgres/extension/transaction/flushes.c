/* Decides when a transaction flushes. The buffer keeps everything, so reads and savepoints don't notice. */

#include "flushes.h"

#include "../base/cache.h"
#include "../base/shared_memory.h"
#include "../format/chunks.h"

#include "miscadmin.h"
#include "port/atomics.h"
#include "utils/guc.h"

/* A transaction flushes at this part of --postgres-keys at the latest, which leaves the nodes' memory room for several. */
enum { KEYS_PARTS = 4 };

static int flush_keys;

/* The bytes of this server's ordinary commits with huge values that are in flight, and this backend's part of them. */
static pg_atomic_uint64 *huge_bytes;
static Size own_huge_bytes;

/* The locks since the last flush. */
static struct {
    int64 count;
    Size bytes;
    bool follow_flush;
} locks;

/* From about the default's size on, a flushed key costs less than a key of an ordinary commit. */
void flushes_init(void) {
    DefineCustomIntVariable("ourodb.escalation_keys",
                            "Sets the number of keys above which a transaction's locks and writes go to disk.",
                            "With 0, only --postgres-keys decides that.", &flush_keys, 16384, 0, TRANSACTION_KEYS_MAX,
                            PGC_SUSET, 0, NULL, NULL, NULL);
    huge_bytes = shared_memory(sizeof *huge_bytes);
    pg_atomic_init_u64(huge_bytes, 0);
}

static bool is_large(int64 count, Size bytes) {
    int most = Min(gateway_keys_max() / KEYS_PARTS, locks.follow_flush ? NEXT_FLUSH_KEYS : FIRST_FLUSH_KEYS);
    return count > most || (flush_keys > 0 && count > flush_keys) || bytes > FLUSH_FROM_BYTES;
}

bool flushes_before_lock(const Pair *pairs, int count) {
    bool flushes = is_large(locks.count, locks.bytes);
    if (flushes) {
        locks.count = locks.bytes = 0;
        locks.follow_flush = true;
        gateway_flush(NULL, 0);
    }
    locks.count += count;
    for (int i = 0; i < count; i++) locks.bytes += pairs[i].key.length;
    return flushes;
}

/* Whether a large commit may send its writes to a table or index ahead, to be kept on disk as intents. Not for the
 * catalog, and not for storage that this transaction has created (private), which is bulk-loaded instead. Nor for a
 * single small write: that may be the one key that marks an index as outdated (lapses.h), which other commits write
 * too, and would have to wait for.
 */
static bool may_flush(const Space *space) {
    bool is_worth = space->write_count > 1 || space->written_bytes > UNFLUSHED_WRITE_BYTES_MAX;
    return is_worth && !space_is_private(space) && cache_covers(space_prefix(space));
}

static void flush_space(Space *space) {
    TreePlace gap = buffer_start(space);
    for (BufferItem *item = buffer_step(&gap, false); item;) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Pair *writes = palloc_array(Pair, FLUSH_KEYS_MAX);
        int count = 0;
        for (Size bytes = 0; item && count < FLUSH_KEYS_MAX && bytes < FLUSH_BYTES; item = buffer_step(&gap, false)) {
            if (!item->write) continue;
            writes[count] = item_pair(item, item->write);
            bytes += chunk_weight(writes[count++]);
        }
        if (count > 0) gateway_flush(writes, count);
        scratch_end();
    }
    space->is_flushed = true;
}

/* The gateway and each replica hold an ordinary commit whole, so many uploads at once would fill their memory. But a
 * flush writes each byte twice. So a server's commits with huge values share the room of one ordinary commit, and only
 * those that find none are flushed.
 */
static bool takes_huge_room(Size bytes) {
    if (pg_atomic_add_fetch_u64(huge_bytes, bytes) > FLUSH_FROM_BYTES) {
        pg_atomic_sub_fetch_u64(huge_bytes, bytes);
        return false;
    }
    own_huge_bytes += bytes;
    return true;
}

void flushes_before_commit(void) {
    int64 count = 0;
    Size bytes = 0, freed_bytes = 0;
    bool has_huge_value = false;
    foreach_ptr(Space, space, buffer_spaces()) {
        if (!may_flush(space)) continue;
        count += space->write_count;
        bytes += space->written_bytes;
        freed_bytes += space->freed_bytes;
        has_huge_value |= space->has_huge_value;
    }
    /* Flush the writes if they are many. Also flush a moderate number if the transaction has already flushed its locks
     * to the nodes' disks: an ordinary commit would bring those keys back into the nodes' memory as intents, and many
     * such commits at once would fill it.
     */
    bool must_flush = is_large(count, bytes + freed_bytes) || (count > BATCH_KEYS_MAX && gateway_has_flushed());
    if (!must_flush && (!has_huge_value || takes_huge_room(bytes))) return;
    foreach_ptr(Space, space, buffer_spaces()) {
        if (may_flush(space)) flush_space(space);
    }
}

void flushes_end(void) {
    memset(&locks, 0, sizeof locks);
    if (own_huge_bytes > 0) pg_atomic_sub_fetch_u64(huge_bytes, own_huge_bytes);
    own_huge_bytes = 0;
}
