/* Repairs the entries that CREATE INDEX CONCURRENTLY has missed.
 *
 * A repair takes the one lock that every writer of its entry holds: in a strict index the entry's, and else the row's.
 * Then it goes by the newest row. A batch commits before it waits for a lock, so it never deadlocks over rows.
 */

#include "index_validation.h"

#include "../format/index_entries.h"
#include "../format/keys.h"
#include "../format/terms.h"
#include "../scan/entry_checks.h"
#include "../scan/prefetch.h"
#include "conflicts.h"
#include "entries.h"
#include "unique_checks.h"

#include "lib/qunique.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

struct Repairs {
    Relation table;
    Relation index;
    IndexLayout *layout;
    MemoryContext memory; /* Holds the batch's entries. */
    Pair entries[REPAIR_ENTRIES_MAX];
    int entry_count;
    Pair writes[REPAIR_ENTRIES_MAX];
    int write_count;
    Pair locked[REPAIR_ENTRIES_MAX]; /* What the batch has locked at once, ascending, until its next commit. */
    int locked_count;
};

Repairs *repairs_create(Relation table, Relation index, IndexLayout *layout) {
    Repairs *repairs = palloc_object(Repairs);
    *repairs = (Repairs){.table = table, .index = index, .layout = layout};
    repairs->memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB repairs", ALLOCSET_DEFAULT_SIZES);
    return repairs;
}

static void commit(Repairs *repairs) {
    if (gateway_has_locks(CONNECTION_REPAIRS))
        gateway_commit(CONNECTION_REPAIRS, NULL, 0, repairs->writes, repairs->write_count);
    else if (repairs->write_count > 0)
        elog(ERROR, "the validation of index \"%s\" has lost its locks", RelationGetRelationName(repairs->index));
    repairs->write_count = repairs->locked_count = 0;
}

static LockTupleMode lock_mode(const Repairs *repairs) {
    return repairs->layout->is_strict ? LockTupleExclusive : LockTupleShare;
}

static bool is_lapse(const Repairs *repairs, Pair entry) {
    return repairs->layout->may_lapse && bytes_equal(entry.key, key_of_lapse(repairs->layout->space));
}

static Bytes key_to_lock(const Repairs *repairs, Pair entry) {
    IndexLayout *layout = repairs->layout;
    Bytes space = relation_space(repairs->table);
    if (layout->payload_bytes > 0) return bytes_join(space, entry_without_payload(layout, entry.value));
    if (layout->is_strict) return entry.key;
    return bytes_join(space, (Bytes){entry.value.data, entry.value.length - stamp_bytes(layout)});
}

/* One request locks the whole batch, unless a writer holds one of its keys. */
static void lock_all_if_free(Repairs *repairs) {
    MemoryContext caller = MemoryContextSwitchTo(repairs->memory);
    Pair *pairs = repairs->locked;
    int count = 0;
    for (int i = 0; i < repairs->entry_count; i++) {
        if (!is_lapse(repairs, repairs->entries[i])) pairs[count++].key = key_to_lock(repairs, repairs->entries[i]);
    }
    qsort(pairs, count, sizeof(Pair), compare_first_keys);
    count = qunique(pairs, count, sizeof(Pair), compare_first_keys);
    if (count > 1 && gateway_lock(CONNECTION_REPAIRS, pairs, count, lock_mode(repairs), FLAG_NO_WAIT))
        repairs->locked_count = count;
    MemoryContextSwitchTo(caller);
}

static Pair lock(Repairs *repairs, Bytes key) {
    Pair pair = {.key = key};
    Pair *held = bsearch(&pair, repairs->locked, repairs->locked_count, sizeof pair, compare_first_keys);
    if (held) return *held;
    LockTupleMode mode = lock_mode(repairs);
    if (gateway_lock(CONNECTION_REPAIRS, &pair, 1, mode, FLAG_NO_WAIT)) return pair;
    commit(repairs);
    Assert(!gateway_has_locks(CONNECTION_REPAIRS));
    gateway_lock(CONNECTION_REPAIRS, &pair, 1, mode, 0);
    return pair;
}

static void put(Repairs *repairs, Pair entry, bool is_wanted) {
    Assert(repairs->write_count < REPAIR_ENTRIES_MAX);
    repairs->writes[repairs->write_count++] = (Pair){entry.key, is_wanted ? entry.value : NO_BYTES};
}

static void repair_plain(Repairs *repairs, Pair entry) {
    if (is_lapse(repairs, entry)) return;
    Row row = lock(repairs, key_to_lock(repairs, entry));
    put(repairs, entry, entry_is_of_row(repairs->table, repairs->layout, entry.key, row));
}

/* A row may have changed its payload since the comparison, and kept its key. */
static void repair_with_payload(Repairs *repairs, Pair entry) {
    Row row = lock(repairs, key_to_lock(repairs, entry));
    Pair wanted = {0};
    if (row.value.length > 0) wanted = entry_of_slot(repairs->layout, row_slot(repairs->table, row.value), row.key);
    if (repairs->write_count > 0 && bytes_equal(repairs->writes[repairs->write_count - 1].key, entry.key)) return;
    put(repairs, (Pair){entry.key, bytes_copy(repairs->memory, wanted.value)}, bytes_equal(wanted.key, entry.key));
}

static void repair_strict(Repairs *repairs, Pair entry) {
    if (repairs->write_count > 0 && bytes_equal(repairs->writes[repairs->write_count - 1].key, entry.key))
        commit(repairs);
    Row owner = entry_owner(repairs->table, repairs->layout, lock(repairs, entry.key));
    Row row = entry_owner(repairs->table, repairs->layout, entry);
    if (!owner.value.data) {
        put(repairs, entry, row.value.data != NULL);
    } else if (row.value.data && !bytes_equal(row.key, owner.key)) {
        IndexValues own;
        layout_values(repairs->layout, row_slot(repairs->table, row.value), &own);
        report_duplicate(repairs->table, repairs->layout->index, own.values, own.nulls, true);
    }
}

/* A writer that holds the guard may have searched before the repair. The row itself may be gone after the wait. */
static void check_guarded(Repairs *repairs, Pair entry) {
    IndexLayout *layout = repairs->layout;
    Row row = entry_owner(repairs->table, layout, entry);
    IndexValues own;
    if (!row.value.data || !layout_values(layout, row_slot(repairs->table, row.value), &own)) return;
    if (!layout_constrains(layout, own.nulls)) return;
    lock(repairs, key_of_values(layout, own.values, own.nulls));
    ReadView view = view_of(SnapshotSelf);
    Row twin = entry_find_twin(repairs->table, repairs->index, view, own.values, own.nulls, row.key);
    if (!twin.value.data) return;
    if (entry_find_twin(repairs->table, repairs->index, view, own.values, own.nulls, twin.key).value.data)
        report_duplicate(repairs->table, layout->index, own.values, own.nulls, true);
}

static void run_batch(Repairs *repairs, void (*step)(Repairs *, Pair)) {
    scratch_begin();
    for (int i = 0; i < repairs->entry_count; i++) {
        CHECK_FOR_INTERRUPTS();
        step(repairs, repairs->entries[i]);
        MemoryContextReset(CurrentMemoryContext);
    }
    commit(repairs);
    scratch_end();
}

void repairs_carry_out(Repairs *repairs) {
    lock_all_if_free(repairs);
    if (repairs->layout->payload_bytes > 0) run_batch(repairs, repair_with_payload);
    else run_batch(repairs, repairs->layout->is_strict ? repair_strict : repair_plain);
    if (repairs->layout->is_guarded) run_batch(repairs, check_guarded);
    repairs->entry_count = 0;
    MemoryContextReset(repairs->memory);
}

void repairs_add(Repairs *repairs, Pair entry) {
    Assert(repairs->entry_count < REPAIR_ENTRIES_MAX);
    Assert(repairs->entry_count == 0 || bytes_compare(repairs->entries[repairs->entry_count - 1].key, entry.key) <= 0);
    Pair copy = {bytes_copy(repairs->memory, entry.key), bytes_copy(repairs->memory, entry.value)};
    repairs->entries[repairs->entry_count++] = copy;
    if (repairs->entry_count == REPAIR_ENTRIES_MAX) repairs_carry_out(repairs);
}
