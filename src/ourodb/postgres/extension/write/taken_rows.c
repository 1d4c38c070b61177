/* Keeps the rows that SKIP LOCKED has taken in a small table of shared memory.
 *
 * A note counts while its subtransaction runs, as PostgreSQL's own mark in a row does. It may be overwritten at any
 * time, since the range's leader still decides who gets the lock.
 */

#include "taken_rows.h"

#include "../base/shared_memory.h"
#include "../transaction/buffer.h"

#include "access/xact.h"
#include "storage/procarray.h"
#include "storage/spin.h"
#include "utils/rel.h"

/* PostgreSQL can't judge a transaction id that is about to wrap. */
enum { PLACES = BOUND(4096, 4), XID_AGE_MAX = 1 << 30 };

typedef struct {
    RelFileLocator table; /* The copies of a template have the same versions. */
    LockTupleMode mode;
    uint64 version;
    uint64 taker; /* A FullTransactionId; 0: none. */
} Note;

static struct Place {
    slock_t lock;
    Note note;
} *places;

void taken_rows_init(void) {
    places = shared_memory(PLACES * sizeof *places);
    for (int i = 0; i < PLACES; i++) SpinLockInit(&places[i].lock);
}

/* Puts a note in its place if the one there has this taker. Returns the one that was there. */
static Note exchange(Note note, uint64 taker) {
    struct Place *place = &places[note.version % PLACES];
    SpinLockAcquire(&place->lock);
    Note there = place->note;
    if (there.taker == taker) place->note = note;
    SpinLockRelease(&place->lock);
    return there;
}

/* Whatever refuses the other's request would refuse one of the same mode, or a stronger one. */
static bool keeps_out(Note other, Note own) {
    return other.version == own.version && RelFileLocatorEquals(other.table, own.table) && other.mode <= own.mode &&
           other.taker + XID_AGE_MAX > own.taker && TransactionIdIsInProgress((TransactionId)other.taker);
}

bool taken_rows_add(Relation table, Row row, LockTupleMode mode) {
    if (mode < LockTupleNoKeyExclusive || buffer_find(row.key) || space_is_private(buffer_space(row.key))) return true;
    Note own = {table->rd_locator, mode, row_head(row.value).version, GetCurrentFullTransactionId().value};
    Note other = exchange(own, 0);
    if (other.taker == 0) return true;
    if (keeps_out(other, own) && !TransactionIdIsCurrentTransactionId((TransactionId)other.taker)) return false;
    exchange(own, other.taker);
    return true;
}

void taken_rows_remove(Row row) {
    exchange((Note){.version = row_head(row.value).version}, GetCurrentFullTransactionIdIfAny().value);
}
