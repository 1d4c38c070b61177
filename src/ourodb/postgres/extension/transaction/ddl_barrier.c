/* Makes readers wait for the DDL of a transaction whose rows they can already see.
 *
 * The store commits before the local catalog does. In between, a reader could find a row that names a new table, and
 * then miss the table. A barrier is one of PostgreSQL's locks, which a commit frees after it has announced its DDL.
 */

#include "ddl_barrier.h"

#include "../base/shared_memory.h"

#include "access/xact.h"
#include "catalog/pg_class.h"
#include "port/atomics.h"
#include "storage/lock.h"
#include "utils/resowner.h"

/* Of all backends. While it is 0, readers spare themselves the lock. */
static pg_atomic_uint32 *barrier_count;
static int own_count;

static void on_release(ResourceReleasePhase phase, bool is_commit, bool is_top_level, void *argument) {
    if (own_count == 0 || phase != RESOURCE_RELEASE_AFTER_LOCKS || !is_top_level) return;
    Assert(pg_atomic_read_u32(barrier_count) >= (uint32)own_count);
    pg_atomic_fetch_sub_u32(barrier_count, own_count);
    own_count = 0;
}

void ddl_barrier_init(void) {
    barrier_count = shared_memory(sizeof *barrier_count);
    pg_atomic_init_u32(barrier_count, 0);
    RegisterResourceReleaseCallback(on_release, NULL);
}

/* PostgreSQL locks relations by another kind of tag. */
static LOCKTAG tag_of(Bytes key) {
    Assert(key.length >= SPACE_BYTES);
    Oid space[2];
    memcpy(space, key.data, SPACE_BYTES);
    LOCKTAG tag;
    SET_LOCKTAG_OBJECT(tag, pg_ntoh32(space[0]), RelationRelationId, pg_ntoh32(space[1]), 0);
    return tag;
}

void ddl_barrier_raise(Bytes prefix) {
    Assert(!IsSubTransaction());
    LOCKTAG tag = tag_of(prefix);
    LockAcquire(&tag, RowExclusiveLock, false, false);
    pg_atomic_fetch_add_u32(barrier_count, 1);
    own_count++;
}

void ddl_barrier_wait(Bytes key) {
    if (pg_atomic_read_membarrier_u32(barrier_count) == 0) return;
    LOCKTAG tag = tag_of(key);
    LockAcquire(&tag, ShareLock, false, false);
    LockRelease(&tag, ShareLock, false);
}
