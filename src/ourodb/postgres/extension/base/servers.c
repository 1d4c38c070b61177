/* Shares between the backends how far this server has followed the others. */

#include "servers.h"

#include "shared_memory.h"

#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/condition_variable.h"
#include "storage/spin.h"
#include "utils/guc.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

bool is_standby;
char *standby_id;
bool is_follower;

static char *catalog_moment;

static struct {
    pg_atomic_uint64 head;
    pg_atomic_uint64 adopted;
    pg_atomic_uint64 last_commit;
    pg_atomic_uint64 release_count;
    pg_atomic_uint64 opened; /* A TimestampTz, or 0. */
    ConditionVariable adoption;
    slock_t timestamp_lock;
    OracleTime timestamp;
} *shared;

void servers_init(void) {
    static char *first_entry;
    DefineCustomStringVariable("ourodb.catalog_moment", "As of which this server has copied the catalog.", NULL,
                               &catalog_moment, "0", PGC_POSTMASTER, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
    DefineCustomStringVariable("ourodb.catalog_entry", "The last entry of the catalog's log in that copy.", NULL,
                               &first_entry, "0", PGC_POSTMASTER, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
    DefineCustomStringVariable("ourodb.standby", "The id of the standby cluster that this server belongs to, if any.",
                               NULL, &standby_id, "", PGC_POSTMASTER, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
    is_standby = standby_id[0] != '\0';
    shared = shared_memory(sizeof *shared);
    pg_atomic_init_u64(&shared->adopted, strtou64(first_entry, NULL, 10));
    ConditionVariableInit(&shared->adoption);
    SpinLockInit(&shared->timestamp_lock);
}

uint64 servers_catalog_moment(void) { return strtou64(catalog_moment, NULL, 10); }

void servers_note_head(uint64 entry) { pg_atomic_monotonic_advance_u64(&shared->head, entry); }

void servers_note_timestamp(OracleTime timestamp) {
    SpinLockAcquire(&shared->timestamp_lock);
    if (timestamp.moment > shared->timestamp.moment) shared->timestamp = timestamp;
    SpinLockRelease(&shared->timestamp_lock);
}

OracleTime servers_last_timestamp(void) {
    SpinLockAcquire(&shared->timestamp_lock);
    OracleTime timestamp = shared->timestamp;
    SpinLockRelease(&shared->timestamp_lock);
    return timestamp;
}

void servers_note_adopted(uint64 entry) {
    pg_atomic_monotonic_advance_u64(&shared->adopted, entry);
    ConditionVariableBroadcast(&shared->adoption);
}

uint64 servers_adopted(void) {
    uint64 entry = pg_atomic_read_u64(&shared->adopted);
    pg_read_barrier();
    return entry;
}

/* A server in single-user mode has no applier, and shows nobody any rows. */
void servers_await_entry(uint64 entry) {
    if (servers_adopted() >= entry || !IsUnderPostmaster) return;
    ConditionVariablePrepareToSleep(&shared->adoption);
    while (servers_adopted() < entry) ConditionVariableSleep(&shared->adoption, PG_WAIT_EXTENSION);
    ConditionVariableCancelSleep();
}

uint64 servers_head(void) {
    pg_read_barrier();
    return pg_atomic_read_u64(&shared->head);
}

void servers_await_head(void) {
    if (!is_follower) servers_await_entry(servers_head());
}

void servers_note_commit(uint64 time) { pg_atomic_monotonic_advance_u64(&shared->last_commit, time); }

uint64 servers_last_commit(void) { return pg_atomic_read_membarrier_u64(&shared->last_commit); }

void servers_note_release(void) { pg_atomic_fetch_add_u64(&shared->release_count, 1); }

uint64 servers_release_count(void) { return pg_atomic_read_u64(&shared->release_count); }

void servers_open(void) { pg_atomic_write_u64(&shared->opened, GetCurrentTimestamp()); }

/* The wall clock may have been set back since. */
bool servers_were_open_at(TimestampTz time) {
    TimestampTz opened = pg_atomic_read_u64(&shared->opened);
    return opened != 0 && (opened <= time || GetCurrentTimestamp() < opened);
}
