/* Keeps the rows that SKIP LOCKED has taken in a small table of shared memory.
 *
 * A note counts while its subtransaction runs, as PostgreSQL's own mark in a row does. It may be overwritten at any
 * time, since the range's leader still decides who gets the lock. After a delete it also answers the workers whose
 * moment is older than that commit.
 */

#include "taken_rows.h"

#include "../base/shared_memory.h"
#include "../transaction/buffer.h"

#include "access/transam.h"
#include "access/xact.h"
#include "storage/procarray.h"
#include "storage/spin.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* PostgreSQL can't judge a transaction id that is about to wrap. */
enum { PLACES = BOUND(4096, 4), XID_AGE_MAX = 1 << 30 };

typedef struct {
    RelFileLocator table; /* The copies of a template have the same versions. */
    LockTupleMode mode;
    uint64 version;
    uint64 taker; /* A FullTransactionId; 0: none. */
    bool is_deleted;
} Note;

static struct Place {
    slock_t lock;
    Note note;
} *places;

static uint64 last_taker;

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

static Note own_note(Relation table, Row row, LockTupleMode mode) {
    return (Note){table->rd_locator, mode, row_head(row.value).version, GetCurrentFullTransactionId().value, false};
}

/* Whatever refuses the other's request would refuse one of the same mode, or a stronger one. */
static TM_Result judge(Note other, Note own) {
    TransactionId taker = (TransactionId)other.taker;
    if (other.version != own.version || !RelFileLocatorEquals(other.table, own.table) ||
        other.taker + XID_AGE_MAX <= own.taker || TransactionIdIsCurrentTransactionId(taker))
        return TM_Ok;
    if (TransactionIdIsInProgress(taker)) return other.mode <= own.mode ? TM_WouldBlock : TM_Ok;
    /* PostgreSQL may have forgotten the outcome of a transaction that ended before all our snapshots. */
    if (!other.is_deleted || TransactionIdPrecedes(taker, TransactionXmin)) return TM_Ok;
    return TransactionIdDidCommit(taker) ? TM_Deleted : TM_Ok;
}

TM_Result taken_rows_add(Relation table, Row row, LockTupleMode mode) {
    if (mode < LockTupleNoKeyExclusive || space_is_private(buffer_space(row.key))) return TM_Ok;
    /* A batch may have locked the row already. It then gets a note too, whatever an earlier note says. */
    BufferItem *item = buffer_find(row.key);
    if (item && !item_is_held(item, mode)) return TM_Ok;
    Note own = own_note(table, row, mode);
    last_taker = own.taker;
    Note other = exchange(own, 0);
    TM_Result result = other.taker == 0 || item ? TM_Ok : judge(other, own);
    if (other.taker != 0 && result == TM_Ok) exchange(own, other.taker);
    return result;
}

/* A delete keeps out the weakest mode that gets a note. */
void taken_rows_note_delete(Relation table, Row row) {
    if (last_taker != GetCurrentFullTransactionIdIfAny().value) return;
    Note own = own_note(table, row, LockTupleNoKeyExclusive);
    own.is_deleted = true;
    exchange(own, own.taker);
}

void taken_rows_remove(Row row) {
    exchange((Note){.version = row_head(row.value).version}, GetCurrentFullTransactionIdIfAny().value);
}
