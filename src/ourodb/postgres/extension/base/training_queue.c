/* Keeps the queue in shared memory. A server without vector indexes never starts a worker for them. */

#include "training_queue.h"

#include "bounds.h"
#include "servers.h"
#include "shared_memory.h"
#include "workers.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "port/atomics.h"

bool is_trainer;

static bool has_used;
static BackgroundWorker launcher;

typedef struct {
    RelFileLocator index;
    uint32 count;
} Attempts;

static struct {
    pg_atomic_uint32 has_launcher;
    pg_atomic_uint32 databases[TRAINING_DATABASES_MAX]; /* A free place has InvalidOid. A database may have two. */
    Attempts attempts[TRAINING_INDEXES_MAX];            /* A further index replaces the oldest. */
    uint32 attempted_indexes;
} *queue;

static void start_launcher(void) {
    if (!pg_atomic_exchange_u32(&queue->has_launcher, true) && !RegisterDynamicBackgroundWorker(&launcher, NULL))
        pg_atomic_write_u32(&queue->has_launcher, false);
}

void training_queue_add(Oid database) {
    if (is_standby) return;
    for (int i = 0; i < TRAINING_DATABASES_MAX; i++) {
        Oid found = InvalidOid;
        if (pg_atomic_compare_exchange_u32(&queue->databases[i], &found, database) || found == database) break;
    }
    start_launcher();
}

List *training_queue_take(void) {
    List *databases = NIL;
    for (int i = 0; i < TRAINING_DATABASES_MAX; i++) {
        Oid database = pg_atomic_exchange_u32(&queue->databases[i], InvalidOid);
        if (OidIsValid(database)) databases = list_append_unique_oid(databases, database);
    }
    return databases;
}

uint32 training_queue_count_attempt(RelFileLocator index) {
    Assert(is_trainer);
    for (int i = 0; i < TRAINING_INDEXES_MAX; i++) {
        if (RelFileLocatorEquals(queue->attempts[i].index, index)) return queue->attempts[i].count++;
    }
    queue->attempts[queue->attempted_indexes++ % TRAINING_INDEXES_MAX] = (Attempts){index, 1};
    return 0;
}

void training_queue_forget_launcher(int code, Datum argument) {
    pg_atomic_exchange_u32(&queue->has_launcher, false);
    for (int i = 0; i < TRAINING_DATABASES_MAX; i++) {
        if (OidIsValid(pg_atomic_read_u32(&queue->databases[i]))) start_launcher();
    }
}

void training_queue_note_use(void) { has_used = !is_trainer; }

static void on_transaction(XactEvent event, void *argument) {
    if (!has_used || (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT)) return;
    has_used = false;
    training_queue_add(MyDatabaseId);
}

void training_queue_init(void) {
    queue = shared_memory(sizeof *queue);
    launcher = worker_named("OuroDB training launcher", "ourodb_training_launcher");
    RegisterXactCallback(on_transaction, NULL);
}
