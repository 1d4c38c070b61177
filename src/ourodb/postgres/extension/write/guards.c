/* Locks a *guard*, a key that stands for all rows with some values in the `=` columns, or only a part of it.
 *
 * Where a constraint keeps ranges from overlapping, the guard is the root of a tree of ever narrower cells. A writer
 * locks the largest cells that cover its range exclusively, and shares all above them (Gray et al., "Granularity of
 * locks", 1975). Two ranges with a common point meet in the larger of their cells over that point.
 *
 *   guard | u64 number of the cell's first leaf | u8 64 less the binary logarithm of its leaves
 *
 * These keys never have values, but all servers must agree on them. They are locked in ascending order, so the writers of
 * single rows don't deadlock over cells. That is the tree's pre-order, in which all shared cells over a range's start
 * precede its exclusive ones.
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

enum { FANOUT_BITS = 3, FANOUT = 1 << FANOUT_BITS };

/* A tree has 2^bits leaves around zero, each for `width` numbers of an extent. The outermost stand for all beyond. */
typedef struct {
    int64 width;
    int bits;
} TreeShape;

/* The leaves that a writer needs in the tree of one guard. */
typedef struct {
    Bytes guard;
    uint64 first;
    uint64 last;
} Leaves;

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

/* Each level costs every writer a lock, so the trees of dates and times span only some thousand years. */
static TreeShape tree_shape_of(Oid type) {
    switch (type) {
    case DATEOID: return (TreeShape){1, 21};
    case INT2OID:
    case INT4OID: return (TreeShape){1, 32};
    /* Cells begin at quarter hours, so that one meeting's end and the next one's start share none. */
    case TIMEOID:
    case TIMESTAMPOID:
    case TIMESTAMPTZOID: return (TreeShape){15 * USECS_PER_MINUTE / (FANOUT * FANOUT), 33};
    /* In the extents of fractional bounds, this width is 1/64. */
    case FLOAT4OID:
    case FLOAT8OID:
    case NUMERICOID: return (TreeShape){1024, 54};
    default: return (TreeShape){1, 64};
    }
}

static uint64 leaf_of(TreeShape shape, int64 number) {
    int64 highest = low_bits(shape.bits - 1), lowest = -highest - 1;
    int64 leaf = number / shape.width - (number % shape.width < 0);
    return (uint64)Max(lowest, Min(leaf, highest)) - (uint64)lowest;
}

/* An exact end takes two requests for each level. So it is rounded up, by up to about the range's length, unless the range
 * has no start.
 */
static Leaves leaves_of(Bytes guard, TreeShape shape, Extent extent) {
    uint64 first = leaf_of(shape, extent.first), last = leaf_of(shape, extent.last);
    Assert(first <= last);
    int bits = 0;
    while (first > 0 && (last >> bits) - (first >> bits) >= FANOUT) bits += FANOUT_BITS;
    return (Leaves){guard, first, last | low_bits(bits)};
}

static Bytes cell_key(Bytes guard, uint64 first_leaf, int bits) {
    uint64 number = pg_hton64(first_leaf);
    return bytes_join(bytes_join(guard, (Bytes){(char *)&number, sizeof number}), (Bytes){&(char){64 - bits}, 1});
}

static List *add_lock(List *locks, Bytes key, LockTupleMode mode) {
    CellLock *lock = palloc_object(CellLock);
    *lock = (CellLock){key, mode};
    return lappend(locks, lock);
}

/* Adds the locks that some leaves need in a cell of 2^bits leaves, and below it. */
static List *add_subtree(List *locks, const Leaves *wanted, Bytes key, uint64 first_leaf, int bits) {
    if (item_is_held(buffer_find(key), LockTupleExclusive)) return locks;
    uint64 last_leaf = first_leaf | low_bits(bits);
    if (wanted->first <= first_leaf && last_leaf <= wanted->last) return add_lock(locks, key, LockTupleExclusive);
    locks = add_lock(locks, key, LockTupleShare);
    int child_bits = (bits - 1) / FANOUT_BITS * FANOUT_BITS;
    uint64 first = Max(first_leaf, wanted->first) >> child_bits, last = Min(last_leaf, wanted->last) >> child_bits;
    for (uint64 i = 0; i <= last - first; i++) {
        uint64 leaf = (first + i) << child_bits;
        locks = add_subtree(locks, wanted, cell_key(wanted->guard, leaf, child_bits), leaf, child_bits);
    }
    return locks;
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
    TreeShape shape = tree_shape_of(column->bound_type);
    Leaves wanted = leaves_of(guard, shape, extent);
    return add_subtree(locks, &wanted, guard, 0, shape.bits);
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
