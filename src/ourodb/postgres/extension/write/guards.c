/* Locks a *guard*, a key that stands for all rows with some values in the `=` columns, or only a part of it.
 *
 * Where a constraint keeps ranges from overlapping, the guard is the root of a tree of ever narrower cells. A writer
 * locks the few cells that cover its range exclusively, and shares all above them (Gray et al., "Granularity of locks",
 * 1975). Two ranges with a common point meet in the longer one's cell over that point.
 *
 *   guard | u8 depth | u64 number of the cell
 *
 * These keys never have values, but all servers must agree on them. They are locked in ascending order, so the writers of
 * single rows don't deadlock over cells.
 */

#include "guards.h"

#include "../format/cells.h"
#include "../format/keys.h"
#include "../transaction/buffer.h"
#include "../transaction/transaction.h"
#include "unique_checks.h"

#include "storage/proc.h"
#include "utils/rangetypes.h"
#include "utils/timestamp.h"

enum { TREE_DEPTH = 11, FANOUT_BITS = 3, FANOUT = 1 << FANOUT_BITS };

/* Cells of times then begin at quarter hours, so that one meeting's end and the next one's start share none. */
static const int64 FINEST_CELL_US = 15 * USECS_PER_MINUTE / (FANOUT * FANOUT);
/* In the extents of fractional bounds, this is 1/64. */
static const int64 FINEST_CELL_OF_FRACTIONS = 1024;

typedef struct {
    Bytes key;
    LockTupleMode mode;
} CellLock;

static bool locks_cells(const IndexLayout *layout) {
    return layout->boxes && layout->boxes->class == CLASS_RANGE && layout->info->ii_ExclusionStrats &&
           layout->info->ii_ExclusionStrats[layout->boxes->position] == RANGESTRAT_OVERLAPS;
}

/* In an index of cells, the guard lies just before its entries. A range that is compared by `=` narrows it. */
static Bytes guard_of(IndexLayout *layout, const Datum *values, const bool *nulls) {
    if (!layout->boxes) return key_of_values(layout, values, nulls);
    BoxColumn *column = layout->boxes;
    Bytes guard = key_with_any_value(cells_prefix(layout, values, nulls));
    if (column->class != CLASS_RANGE || layout->info->ii_ExclusionStrats[column->position] != RANGESTRAT_EQ)
        return guard;
    Extent extent;
    extent_of_value(column, column->type, values[column->position], &extent);
    return bytes_join(guard, (Bytes){(char *)&extent, sizeof extent});
}

static uint64 finest_cell_of(Oid type, int64 number) {
    int64 width = 1;
    if (type == TIMEOID || type == TIMESTAMPOID || type == TIMESTAMPTZOID) width = FINEST_CELL_US;
    if (type == FLOAT4OID || type == FLOAT8OID || type == NUMERICOID) width = FINEST_CELL_OF_FRACTIONS;
    return (uint64)(number / width - (number % width < 0)) - (uint64)PG_INT64_MIN;
}

static List *add_lock(List *locks, Bytes key, LockTupleMode mode) {
    CellLock *lock = palloc_object(CellLock);
    *lock = (CellLock){key, mode};
    return lappend(locks, lock);
}

/* How many cells the transaction has locked. */
static uint64 *cell_lock_count(void) {
    static LocalTransactionId transaction;
    static uint64 count;
    if (transaction != MyProc->vxid.lxid) count = 0;
    transaction = MyProc->vxid.lxid;
    return &count;
}

/* A load takes whole guards where they are free, so that it needs no more locks than it has rows. Two loads that
 * waited for a guard which both share would deadlock.
 */
static bool holds_whole(Bytes guard) {
    if (item_is_held(buffer_find(guard), LockTupleExclusive)) return true;
    return *cell_lock_count() >= CELL_LOCKS_MAX &&
           transaction_lock_stored(&(Pair){.key = guard}, 1, LockTupleExclusive, FLAG_NO_WAIT);
}

static List *add_cells(List *locks, IndexLayout *layout, const Datum *values, const bool *nulls) {
    const BoxColumn *column = layout->boxes;
    Extent extent;
    if (!layout_constrains(layout, nulls) || !extent_of_value(column, column->type, values[column->position], &extent))
        return locks;
    Bytes guard = guard_of(layout, values, nulls);
    if (holds_whole(guard)) return locks;
    uint64 first = finest_cell_of(column->bound_type, extent.first);
    uint64 last = finest_cell_of(column->bound_type, extent.last);
    LockTupleMode mode = LockTupleExclusive;
    for (int depth = TREE_DEPTH; depth > 0; depth--, first >>= FANOUT_BITS, last >>= FANOUT_BITS) {
        if (last - first >= FANOUT) continue;
        Bytes prefix = bytes_join(guard, (Bytes){&(char){depth}, 1});
        for (uint64 i = 0; i <= last - first; i++) {
            uint64 number = pg_hton64(first + i);
            locks = add_lock(locks, bytes_join(prefix, (Bytes){(char *)&number, sizeof number}), mode);
        }
        mode = LockTupleShare;
    }
    return add_lock(locks, guard, mode);
}

/* Of equal keys, the stronger lock comes first. */
static int compare_locks(const ListCell *left, const ListCell *right) {
    const CellLock *one = lfirst(left);
    const CellLock *other = lfirst(right);
    int order = bytes_compare(one->key, other->key);
    return order ? order : (int)other->mode - (int)one->mode;
}

/* Sends one request for each run of keys with one mode. */
static void lock_in_order(List *locks) {
    list_sort(locks, compare_locks);
    Pair *run = palloc_array(Pair, list_length(locks));
    int count = 0;
    CellLock last = {0};
    foreach_ptr(CellLock, lock, locks) {
        if (bytes_equal(lock->key, last.key) || item_is_held(buffer_find(lock->key), lock->mode)) continue;
        if (count == BATCH_KEYS_MAX || (count > 0 && lock->mode != last.mode)) {
            transaction_lock_stored(run, count, last.mode, 0);
            count = 0;
        }
        run[count++] = (Pair){.key = lock->key};
        last = *lock;
        ++*cell_lock_count();
    }
    if (count > 0) transaction_lock_stored(run, count, last.mode, 0);
}

void guard_lock(IndexLayout *layout, const Datum *values, const bool *nulls) {
    claims_settle();
    if (space_is_private(buffer_space(layout->space))) return;
    if (locks_cells(layout)) lock_in_order(add_cells(NIL, layout, values, nulls));
    else transaction_lock(guard_of(layout, values, nulls), LockTupleExclusive, 0);
}

void guard_lock_update(IndexLayout *layout, TupleTableSlot *before, TupleTableSlot *after) {
    if (!locks_cells(layout) || space_is_private(buffer_space(layout->space))) return;
    claims_settle();
    List *locks = NIL;
    IndexValues own;
    if (layout_values(layout, before, &own)) locks = add_cells(locks, layout, own.values, own.nulls);
    if (layout_values(layout, after, &own)) locks = add_cells(locks, layout, own.values, own.nulls);
    lock_in_order(locks);
}
