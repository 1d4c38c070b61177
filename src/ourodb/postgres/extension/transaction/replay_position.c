/* Reads the key in which the replayer commits its position, together with the rows up to there. */

#include "replay_position.h"

#include <limits.h>

#include "../base/gateway.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"

#include "port/atomics.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

static int max_lag_ms;
static char *restored_moment;
static pg_atomic_uint64 *known_time; /* The latest position that any backend has read, as a TimestampTz. */

/* A read of the key's newest value could be ahead of the server's last moment. A client that has waited for its write
 * would then miss it in a stale read. So this takes a moment, as a snapshot does.
 *
 * The key is missing until the replayer's first commit, and always on a fenced primary.
 */
ReplayPosition replay_position(void) {
    Pair pair = {.key = bytes_join(POSITIONS_PREFIX, (Bytes){standby_id, strlen(standby_id)})};
    gateway_get(CONNECTION_MAIN, &(Moment){MOMENT_NEW}, &pair, 1);
    Moment replayed = strtou64(restored_moment, NULL, 10), wall = replayed, received = replayed;
    if (pair.value.data) {
        bytes_require(pair.value, 3 * sizeof(Moment), "position of the replayer");
        replayed = bytes_word(pair.value, 0);
        wall = bytes_word(pair.value, sizeof(Moment));
        received = bytes_word(pair.value, 2 * sizeof(Moment));
    }
    ReplayPosition position = {replayed, wall + time_t_to_timestamptz(0), Max(received, replayed)};
    pg_atomic_write_u64(known_time, position.time);
    return position;
}

bool replay_lag_is_bounded(void) { return max_lag_ms > 0; }

static int64 lag_ms_of(TimestampTz time) { return (GetCurrentTimestamp() - time) / 1000; }

/* The key changes twice a second, and a read of it waits for the replayer's commit. So it is read again only once the
 * known position has become too old. The transaction's own snapshot doesn't count, or each long dump would fail.
 */
int64 replay_excessive_lag_ms(void) {
    if (!replay_lag_is_bounded() || lag_ms_of(pg_atomic_read_u64(known_time)) <= max_lag_ms) return 0;
    int64 lag_ms = lag_ms_of(replay_position().time);
    return lag_ms > max_lag_ms ? lag_ms : 0;
}

void replay_report_lag(int level, int64 lag_ms) {
    ereport(level, errcode(ERRCODE_CANNOT_CONNECT_NOW),
            errmsg("the standby cluster is %.1f s behind its primary, which exceeds ourodb.max_lag", lag_ms / 1000.0),
            errhint("Use the primary. `ouro status` on the standby cluster shows how its replay is doing."));
}

void replay_position_init(void) {
    DefineCustomIntVariable("ourodb.max_lag", "A standby cluster refuses logins and reads of tables beyond this lag.",
                            "With 0 there is no bound. A primary ignores it.", &max_lag_ms, 0, 0, INT_MAX, PGC_USERSET,
                            GUC_UNIT_MS, NULL, NULL, NULL);
    DefineCustomStringVariable("ourodb.restored_moment",
                               "A standby cluster's position before it has replayed anything.", NULL, &restored_moment,
                               "0", PGC_POSTMASTER, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
    known_time = shared_memory(sizeof *known_time);
}
