/* Tells the launcher which lock proxy waits for a standby cluster's replay, and since when.
 *
 * The proxy can't cancel its blockers itself: it would have to leave the lock's queue, and new readers would pass it.
 * As in PostgreSQL, the delay counts from the arrival of the changes, and not for each lock. So it bounds the lag.
 */

#include "replay_delay.h"

#include "../base/shared_memory.h"

#include "port/atomics.h"
#include "postmaster/interrupt.h"
#include "storage/standby.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

typedef struct {
    pg_atomic_uint64 since; /* A TimestampTz, or 0 if the process doesn't work for the replay. */
    bool is_urgent;
} Replay;

static Replay *replays; /* One for each process, since a deposed replayer's proxy may still be there. */

void replay_delay_init(void) { replays = shared_memory(MAX_BACKENDS * sizeof(Replay)); }

void replay_delay_begin(uint32 waited_ms, bool is_urgent) {
    replays[MyProcNumber].is_urgent = is_urgent;
    pg_atomic_write_membarrier_u64(&replays[MyProcNumber].since, GetCurrentTimestamp() - waited_ms * INT64CONST(1000));
}

void replay_delay_end(void) { pg_atomic_write_u64(&replays[MyProcNumber].since, 0); }

int64 replay_delay_overdue_ms(ProcNumber process) {
    TimestampTz since = pg_atomic_read_u64(&replays[process].since);
    if (since == 0) return -1;
    pg_read_barrier();
    /* The launcher needs no other setting, so it reloads them only here. */
    if (ConfigReloadPending) {
        ConfigReloadPending = false;
        ProcessConfigFile(PGC_SIGHUP);
    }
    int delay_ms = replays[process].is_urgent ? 0 : max_standby_streaming_delay;
    return delay_ms < 0 ? -1 : TimestampDifferenceMilliseconds(since, GetCurrentTimestamp()) - delay_ms;
}
