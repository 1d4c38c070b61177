/* Locks a *guard*, a key that stands for all rows with some values in the `=` columns, or only a part of it.
 *
 * Where a constraint keeps ranges or networks from overlapping, the guard is the root of a tree of ever narrower cells. A writer
 * locks the largest cells that cover its range exclusively, and shares all above them (Gray et al., "Granularity of
 * locks", 1975). Two ranges with a common point meet in the larger of their cells over that point.
 *
 *   guard | u64 number of the cell's first leaf | u8 64 less the binary logarithm of its leaves
 *
 * These keys never have values, but all servers must agree on them. They are locked in ascending order, so the writers of
 * single rows don't deadlock over cells. That is the tree's pre-order, in which all shared cells over a range's start
 * precede its exclusive ones. A batch never waits, so it needs no order, and takes one request for each mode.
 */

#include "guards.h"

#include "../format/cells.h"
#include "../format/keys.h"
#include "../scan/prefetch.h"
#include "../transaction/buffer.h"
#include "../transaction/transaction.h"

#include "storage/proc.h"
#include "utils/rangetypes.h"
#include "utils/timestamp.h"

enum { FANOUT_BITS = 3, FANOUT = 1 << FANOUT_BITS };

/* A tree has 2^bits leaves around zero, each for `width` numbers of an extent. The outermost stand for all beyond. */
typedef struct {
    int128 width;
    int bits;
    int negative_bits; /* If not 0, only 2^negative_bits of the leaves lie below zero. */
} TreeShape;

typedef struct {
    Bytes key;
    LockTupleMode mode;
} CellLock;

/* In an index of cells, the guard lies just before its entries. A range that is compared by `=` narrows it. */
static Bytes key_of_guard(IndexLayout *layout, const Datum *values, const bool *nulls) {
    if (!layout->boxes) return key_of_values(layout, values, nulls);
    BoxColumn *column = layout->boxes;
    Bytes guard = key_with_any_value(cells_prefix(layout, values, nulls));
    if (!class_has_extents(column->class) || layout->info->ii_ExclusionStrats[column->position] != RANGESTRAT_EQ)
        return guard;
    Extent extent;
    extent_of_value(column, column->type, values[column->position], &extent);
    return bytes_join(guard, extent_encode(column, extent));
}

/* Each level costs every writer a lock, so the trees of dates and times span only some thousand years. */
static TreeShape tree_shape_of(const BoxColumn *column) {
    switch (column->bound_type) {
    case DATEOID: return (TreeShape){1, .bits = 21};
    case INT2OID:
    case INT4OID: return (TreeShape){1, .bits = 32};
    /* Cells begin at quarter hours, so that one meeting's end and the next one's start share none. */
    case TIMEOID:
    case TIMESTAMPOID:
    case TIMESTAMPTZOID: return (TreeShape){15 * USECS_PER_MINUTE / (FANOUT * FANOUT), .bits = 33};
    /* In the extents of fractional bounds, these widths are 1/64. A start such as -1e30 stands for none. */
    case FLOAT4OID:
    case FLOAT8OID:
    case NUMERICOID:
        return column->bits == 64 ? (TreeShape){1024, .bits = 54}
                                  : (TreeShape){FRACTION_UNIT / 64, 57, .negative_bits = 53};
    /* A leaf is an integer, an IPv4 address, an IPv6 network of 64 bits, or eight bytes of a string. */
    default: return (TreeShape){(int128)1 << (column->bits - 64), .bits = 64};
    }
}

static uint64 leaf_of(TreeShape shape, int128 number) {
    int128 lowest = -((int128)1 << (shape.negative_bits ? shape.negative_bits : shape.bits - 1));
    int128 highest = lowest + low_bits(shape.bits);
    int128 leaf = number / shape.width - (number % shape.width < 0);
    return (uint64)Max(lowest, Min(leaf, highest)) - (uint64)lowest;
}

/* An exact end takes two requests for each level. So it is rounded up, by up to about the range's length, unless the range
 * has no start.
 */
static Guard leaves_of(Bytes key, const BoxColumn *column, Extent extent) {
    TreeShape shape = tree_shape_of(column);
    uint64 first = leaf_of(shape, extent.first - extent_middle(column));
    uint64 last = leaf_of(shape, extent.last - extent_middle(column));
    Assert(first <= last);
    int bits = 0;
    while (first > 0 && (last >> bits) - (first >> bits) >= FANOUT) bits += FANOUT_BITS;
    return (Guard){key, shape.bits, first, last | low_bits(bits)};
}

Guard guard_for(IndexLayout *layout, const Datum *values, const bool *nulls) {
    if (!layout_constrains(layout, nulls) || space_is_private(buffer_space(layout->space))) return (Guard){0};
    Bytes key = key_of_guard(layout, values, nulls);
    if (!cells_forbid_overlaps(layout)) return (Guard){.key = key};
    const BoxColumn *column = layout->boxes;
    Extent extent;
    if (!extent_of_value(column, column->type, values[column->position], &extent)) return (Guard){0};
    return leaves_of(key, column, extent);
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
static List *add_subtree(List *locks, const Guard *wanted, Bytes key, uint64 first_leaf, int bits) {
    if (item_is_held(buffer_find(key), LockTupleExclusive)) return locks;
    uint64 last_leaf = first_leaf | low_bits(bits);
    if (wanted->first <= first_leaf && last_leaf <= wanted->last) return add_lock(locks, key, LockTupleExclusive);
    locks = add_lock(locks, key, LockTupleShare);
    int child_bits = (bits - 1) / FANOUT_BITS * FANOUT_BITS;
    uint64 first = Max(first_leaf, wanted->first) >> child_bits, last = Min(last_leaf, wanted->last) >> child_bits;
    for (uint64 i = 0; i <= last - first; i++) {
        uint64 leaf = (first + i) << child_bits;
        locks = add_subtree(locks, wanted, cell_key(wanted->key, leaf, child_bits), leaf, child_bits);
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
static void try_whole(const Guard *guard) {
    if (guard->bits > 0 && *cell_lock_count() >= CELL_LOCKS_MAX)
        transaction_lock_stored(&(Pair){.key = guard->key}, 1, LockTupleExclusive, FLAG_NO_WAIT);
}

/* Of equal keys, the stronger lock comes first. */
static int compare_locks(const ListCell *left, const ListCell *right) {
    const CellLock *one = lfirst(left);
    const CellLock *other = lfirst(right);
    int order = bytes_compare(one->key, other->key);
    return order ? order : (int)other->mode - (int)one->mode;
}

/* Returns the locks that the transaction lacks for some guards, ascending and distinct. */
static List *missing_locks(const Guard *guards, int count, bool takes_whole) {
    List *locks = NIL;
    for (const Guard *guard = guards; guard < guards + count; guard++) {
        if (!guard->key.data) continue;
        if (guard->bits == 0 || takes_whole) locks = add_lock(locks, guard->key, LockTupleExclusive);
        else locks = add_subtree(locks, guard, guard->key, 0, guard->bits);
    }
    list_sort(locks, compare_locks);
    List *missing = NIL;
    Bytes last = NO_BYTES;
    foreach_ptr(CellLock, lock, locks) {
        if (!bytes_equal(lock->key, last) && !item_is_held(buffer_find(lock->key), lock->mode))
            missing = lappend(missing, lock);
        last = lock->key;
    }
    return missing;
}

/* Each guard without a tree takes one lock, which doesn't count. */
static int count_cells(const Guard *guards, int count, List *locks) {
    int cell_count = list_length(locks);
    for (int i = 0; i < count; i++) cell_count -= guards[i].key.data && guards[i].bits == 0;
    return Max(cell_count, 0);
}

/* Sends one request for each run of keys with one mode. */
void guards_lock(const Guard *guards, int count) {
    for (int i = 0; i < count; i++) try_whole(&guards[i]);
    List *locks = missing_locks(guards, count, false);
    Pair *run = palloc_array(Pair, list_length(locks));
    int length = 0;
    LockTupleMode mode = LockTupleExclusive;
    foreach_ptr(CellLock, lock, locks) {
        if (length == BATCH_KEYS_MAX || (length > 0 && lock->mode != mode)) {
            transaction_lock_stored(run, length, mode, 0);
            length = 0;
        }
        run[length++] = (Pair){.key = lock->key};
        mode = lock->mode;
    }
    if (length > 0) transaction_lock_stored(run, length, mode, 0);
    *cell_lock_count() += count_cells(guards, count, locks);
}

/* A guard never has a value, so a request that locks only absent keys takes it beside the claims. */
static bool lock_all_or_none(List *locks, Pair *claimed, int claimed_count, int flags) {
    Rows shared = {0};
    Rows exclusive = {0};
    for (int i = 0; i < claimed_count; i++) rows_add(&exclusive, claimed[i]);
    foreach_ptr(CellLock, lock, locks)
        rows_add(lock->mode == LockTupleShare ? &shared : &exclusive, (Row){.key = lock->key});
    if (shared.count > 0 && !transaction_lock_stored(shared.rows, shared.count, LockTupleShare, FLAG_NO_WAIT))
        return false;
    if (exclusive.count > 0 &&
        !transaction_lock_stored(exclusive.rows, exclusive.count, LockTupleExclusive, flags | FLAG_NO_WAIT)) {
        transaction_give_back(shared.rows, shared.count);
        return false;
    }
    for (int i = 0; i < claimed_count; i++) claimed[i] = exclusive.rows[i];
    return true;
}

bool guards_lock_if_free(const Guard *guards, int count, Pair *claimed, int claimed_count, int flags) {
    List *locks = missing_locks(guards, count, false);
    int cell_count = count_cells(guards, count, locks);
    if (cell_count > 0 && *cell_lock_count() + cell_count > CELL_LOCKS_MAX) {
        if (lock_all_or_none(missing_locks(guards, count, true), claimed, claimed_count, flags)) return true;
        if (cell_count > CELL_LOCKS_MAX) return false;
    }
    if (!lock_all_or_none(locks, claimed, claimed_count, flags)) return false;
    *cell_lock_count() += cell_count;
    return true;
}
