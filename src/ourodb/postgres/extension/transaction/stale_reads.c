/* Decides which snapshots may be stale.
 *
 * Without a message, a server can't know that no commit was acknowledged elsewhere. So a fresh snapshot asks the oracle,
 * which costs more than a query that finds its rows in the cache. A stale one takes the server's last moment, if the
 * request for that left recently enough. It is still one state of the whole database.
 *
 * Only the snapshots of plans and transactions come here. The moments that the extension takes for itself, as for a
 * login, an index build or the DDL barrier, are always fresh.
 */

#include "stale_reads.h"

#include "../base/local_locks.h"
#include "buffer.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "utils/guc.h"

/* Half of limits.SEAT_HISTORY_S_MIN. An older moment may have lost its history before its snapshot holds that. */
enum { STALENESS_MS_MAX = 30 * 1000 };

static int max_staleness_ms;

void stale_reads_init(void) {
    DefineCustomIntVariable("ourodb.max_staleness",
                            "Lets a read-only transaction miss what other servers have committed within this time.",
                            "With 0 it sees every commit. The most is 30s.", &max_staleness_ms, 0, 0, STALENESS_MS_MAX,
                            PGC_USERSET, GUC_UNIT_MS, NULL, NULL, NULL);
}

/* A transaction may become read-only after it has written, and its deferred triggers then still have to see all
 * commits. And one that is read-only only in a savepoint may write afterwards, by the snapshot that it took there.
 */
static bool only_reads(void) {
    return XactReadOnly && !buffer_spaces() && !(IsolationUsesXactSnapshot() && IsSubTransaction());
}

/* The holder of an advisory lock believes that nobody else is at work. On a deposed server that is no longer true, and
 * only a request tells.
 */
static bool holds_advisory_lock(void) {
    HASH_SEQ_STATUS scan;
    hash_seq_init(&scan, local_locks_table());
    for (LOCALLOCK *lock; (lock = hash_seq_search(&scan));) {
        if (lock->nLocks == 0 || lock->tag.lock.locktag_type != LOCKTAG_ADVISORY) continue;
        hash_seq_term(&scan);
        return true;
    }
    return false;
}

/* A server's own settings also reach its background workers and WAL senders, which have asked for nothing stale. */
void stale_reads_resolve(Moment *moment) {
    if (max_staleness_ms == 0 || !moment_is_open(*moment) || !AmRegularBackendProcess()) return;
    if (only_reads() && !holds_advisory_lock()) moment_resolve_stale(moment, max_staleness_ms);
}
