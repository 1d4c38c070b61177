/* Covers the time between the store's commit of DDL and that of a server's local catalog.
 *
 * While the barrier is down, the local catalog has all DDL, and a statement knows that without a request.
 *
 * The barrier is a weak lock, which lock proxies hold until their server has adopted the commit. It blocks nobody: a
 * statement that finds it takes a timestamp, whose head says whether the DDL has committed.
 */

#include "ddl_barrier.h"

#include "../base/moments.h"
#include "../base/shared_memory.h"
#include "lock_broadcasts.h"

#include "access/xact.h"
#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "port/atomics.h"

/* The number of barriers that lock proxies hold on this server. */
static pg_atomic_uint32 *count;

void ddl_barrier_init(void) { count = shared_memory(sizeof *count); }

/* PostgreSQL locks relations with LOCKTAG_RELATION, so this object tag of the class pg_class collides with none of its
 * locks.
 */
static LOCKTAG barrier_tag(void) {
    LOCKTAG tag;
    SET_LOCKTAG_OBJECT(tag, InvalidOid, RelationRelationId, InvalidOid, 0);
    return tag;
}

bool ddl_barrier_raise(void) {
    Assert(!IsSubTransaction());
    return IsUnderPostmaster && lock_broadcasts_announce(barrier_tag());
}

void ddl_barrier_count_lock(const LOCKTAG *tag, int change) {
    LOCKTAG barrier = barrier_tag();
    if (memcmp(tag, &barrier, sizeof barrier) == 0) pg_atomic_fetch_add_u32(count, change);
}

/* A new moment comes with the catalog's head, and taking it waits until this server has adopted that head. */
void ddl_barrier_pass(void) {
    pg_memory_barrier();
    bool is_raised = pg_atomic_read_u32(count) > 0;
    pg_read_barrier();
    if (is_raised) moment_resolve(&(Moment){MOMENT_NEW});
}
