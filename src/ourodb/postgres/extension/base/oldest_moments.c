/* Keeps the backends' oldest moments in shared memory. Only a backend itself writes its own. */

#include "oldest_moments.h"

#include "shared_memory.h"

#include "access/xact.h"
#include "storage/ipc.h"
#include "storage/proc.h"

/* Each transaction writes here, so backends share no cache line. */
static union {
    pg_atomic_uint64 moment;
    char line[PG_CACHE_LINE_SIZE];
} *backends;

static uint64 used;
static uint64 exported;
static bool is_pinned;

static void publish(void) {
    pg_atomic_write_u64(&backends[MyProcNumber].moment, used && exported ? Min(used, exported) : Max(used, exported));
}

static void release(void) {
    is_pinned = false;
    if (!used) return;
    used = 0;
    publish();
}

void oldest_moment_note(uint64 moment) {
    if ((used && used <= moment) || !IsTransactionState()) return;
    used = moment;
    publish();
}

void oldest_moment_pin(uint64 moment) {
    oldest_moment_note(moment);
    is_pinned = true;
}

static void on_exit_of_exporter(int code, Datum argument) { oldest_moment_export(0); }

void oldest_moment_export(uint64 moment) {
    static bool has_callback;
    if (!has_callback) before_shmem_exit(on_exit_of_exporter, 0);
    has_callback = true;
    exported = moment;
    publish();
}

void oldest_moment_release_unused(void) {
    if (!is_pinned && !TransactionIdIsValid(MyProc->xmin) && !TransactionIdIsValid(MyProc->xid)) release();
}

uint64 oldest_moment_of(ProcNumber backend) { return pg_atomic_read_u64(&backends[backend].moment); }

static void on_transaction(XactEvent event, void *argument) {
    if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PARALLEL_COMMIT ||
        event == XACT_EVENT_PARALLEL_ABORT)
        release();
}

void oldest_moments_init(void) {
    backends = shared_memory(MAX_BACKENDS * sizeof *backends);
    RegisterXactCallback(on_transaction, NULL);
}
