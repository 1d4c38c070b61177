/* Keeps a transaction's writes and locks in memory until it commits.
 *
 * Each space has a tree of items in a memory context of its own, so that a load can free it. A large transaction
 * goes on in a mapped file.
 *
 * An item keeps all its writes, because a cursor or an outer statement must not see the later ones. Inside a
 * subtransaction each change leaves a note of what the item was before.
 */

#include "buffer.h"

#include "../base/servers.h"
#include "../format/chunks.h"
#include "oids.h"
#include "placement.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"

enum { WRITE_BYTES_MIN = 2 * sizeof(int32) + SPACE_BYTES };

typedef struct Undo {
    SubTransactionId subtransaction;
    BufferItem *item;
    Write *write;
    Grant *grant;
    struct Undo *older;
} Undo;

static List *spaces;
static Size written_bytes;
static Size unchecked_bytes;
static uint32 last_write;

List *buffer_spaces(void) { return spaces; }

Size buffer_written_bytes(void) { return written_bytes; }

bool buffer_is_full(void) { return written_bytes >= Min((Size)gateway_keys_max() * WRITE_BYTES_MIN, FULL_BYTES_MAX); }

static void charge(Size bytes) {
    unchecked_bytes += bytes;
    if (unchecked_bytes < MEMORY_CHECK_BYTES || is_spilling) return;
    unchecked_bytes = 0;
    is_spilling = MemoryContextMemAllocated(TopTransactionContext, true) > SPILL_FROM_BYTES;
}

/* Whether new buffered writes of a table or index go to ordinary memory, and not to the temporary file into which a
 * large transaction spills. That file never frees anything. So a new relation that is being bulk-loaded, whose few
 * buffered writes will soon be sent to the store and freed, stays in memory even while the transaction spills.
 */
static bool stays_in_memory(const Space *space) {
    return !is_spilling || (space->last_loaded.data && space->written_bytes <= NEXT_LOAD_BYTES);
}

void *buffer_allocate(Space *space, Size bytes) {
    return stays_in_memory(space) ? MemoryContextAlloc(space->memory, bytes) : spill_allocate(bytes);
}

static Bytes keep(Space *space, Bytes bytes) {
    if (bytes.data) bytes.data = memcpy(buffer_allocate(space, bytes.length), bytes.data, bytes.length);
    return bytes;
}

/* Returns the position of a key's space (its table's or index's prefix) in the sorted list `spaces`, or the position at
 * which to insert it.
 */
static int position_of(Bytes key) {
    int low = 0;
    for (int high = list_length(spaces); low < high;) {
        int middle = (low + high) / 2;
        if (memcmp(((Space *)list_nth(spaces, middle))->prefix, key.data, SPACE_BYTES) < 0) low = middle + 1;
        else high = middle;
    }
    return low;
}

Space *buffer_space(Bytes key) {
    if (key.length < SPACE_BYTES) return NULL;
    int position = position_of(key);
    Space *space = position < list_length(spaces) ? list_nth(spaces, position) : NULL;
    return space && memcmp(space->prefix, key.data, SPACE_BYTES) == 0 ? space : NULL;
}

Space *buffer_ensure_space(Bytes key) {
    Assert(key.length >= SPACE_BYTES);
    Space *space = buffer_space(key);
    if (space) return space;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    space = palloc0_object(Space);
    memcpy(space->prefix, key.data, SPACE_BYTES);
    space->memory =
        BumpContextCreate(TopTransactionContext, "OuroDB space", 0, ALLOCSET_SMALL_INITSIZE, BLOCK_BYTES_MAX);
    spaces = list_insert_nth(spaces, position_of(key), space);
    MemoryContextSwitchTo(caller);
    return space;
}

void buffer_make_space(Bytes prefix) {
    Assert(prefix.length == SPACE_BYTES);
    static uint64 made_count;
    Space *space = buffer_ensure_space(prefix);
    space->made_in = GetCurrentSubTransactionId();
    space->serial = ++made_count;
}

void buffer_check_number(const Space *space) {
    uint64 numbers = bytes_word(space_prefix(space), 0);
    if (numbers >> 32 == MyDatabaseId && !is_follower) oids_check_own((Oid)numbers);
}

void buffer_place(Space *space, Bytes template) {
    if (!space->has_inherited) space->is_moving = placement_inherit(space_prefix(space), template);
    space->has_inherited = true;
}

void buffer_await_place(Space *space) {
    if (space->is_moving) placement_await(space_prefix(space));
    space->is_moving = false;
}

void buffer_copies_space(Bytes prefix, Bytes source) {
    Space *copy = buffer_space(prefix);
    Space *original = buffer_space(source);
    Assert(copy && copy != original && space_is_private(copy));
    copy->past = space_is_private(original) ? original->past : PAST_COPIED;
    memcpy(copy->source, space_is_private(original) ? original->source : source.data, SPACE_BYTES);
}

BufferItem *buffer_find(Bytes key) {
    Space *space = buffer_space(key);
    return space ? (BufferItem *)tree_find(&space->items, key) : NULL;
}

static BufferItem *ensure_item(Space *space, Bytes key) {
    BufferItem *item = (BufferItem *)tree_find(&space->items, key);
    if (item) return item;
    item = buffer_allocate(space, sizeof *item);
    *item = (BufferItem){.key = keep(space, key)};
    tree_add(&space->items, &item->key, stays_in_memory(space) ? space->memory : NULL);
    space->item_count++;
    return item;
}

static BufferItem *item_to_change(Space *space, Bytes key, Bytes value) {
    charge(sizeof(BufferItem) + sizeof(Write) + key.length + value.length);
    BufferItem *item = ensure_item(space, key);
    if (IsSubTransaction()) {
        Undo *undo = buffer_allocate(space, sizeof(Undo));
        *undo = (Undo){GetCurrentSubTransactionId(), item, item->write, item->grant, space->undo};
        space->undo = undo;
    }
    return item;
}

static int size_in_commit(const BufferItem *item) {
    return item->write ? 2 * sizeof(int32) + item->key.length + item->write->value.length : 0;
}

static void set_write(Space *space, BufferItem *item, Write *write) {
    int before = size_in_commit(item);
    Assert(space->written_bytes >= (Size)before);
    space->write_count += (write != NULL) - (item->write != NULL);
    item->write = write;
    space->written_bytes += size_in_commit(item) - before;
    written_bytes += size_in_commit(item) - before;
}

uint32 buffer_last_write(void) { return last_write; }

/* A load can have more writes than numbers. All further ones share the last, so a search sees too many, and misses none. */
static uint32 next_write_number(void) { return last_write < LAST_WRITE ? ++last_write : LAST_WRITE; }

BufferItem *buffer_put(Bytes key, Bytes value, CommandId seen_from) {
    Space *space = buffer_ensure_space(key);
    if (space->is_flushed) elog(ERROR, "cannot change rows that were sent ahead of the commit");
    BufferItem *item = item_to_change(space, key, value);
    Write *write = buffer_allocate(space, sizeof(Write));
    *write = (Write){keep(space, value), seen_from, .number = next_write_number(), .older = item->write};
    set_write(space, item, write);
    return item;
}

void buffer_forget(BufferItem *item) {
    Assert(!IsSubTransaction());
    set_write(buffer_space(item->key), item, NULL);
}

void buffer_grant(Bytes key, LockTupleMode mode, uint32 call, Bytes stored) {
    Space *space = buffer_ensure_space(key);
    BufferItem *item = item_to_change(space, key, stored);
    Grant *grant = buffer_allocate(space, sizeof(Grant));
    *grant = (Grant){mode, call, item->grant, keep(space, stored)};
    item->grant = grant;
}

void buffer_revoke(BufferItem *item) { item->grant = item->grant->weaker; }

Write *item_write_seen(const BufferItem *item, CommandId command) {
    Write *write = item ? item->write : NULL;
    while (write && write->seen_from > command) write = write->older;
    return write;
}

Write *item_write_until(const BufferItem *item, uint32 number) {
    Write *write = item ? item->write : NULL;
    while (write && write->number > number) write = write->older;
    return write;
}

void buffer_clear(Space *space) {
    Assert(written_bytes >= space->written_bytes);
    written_bytes -= space->written_bytes;
    space->written_bytes = space->freed_bytes = 0;
    space->item_count = space->write_count = 0;
    space->items = (KeyTree){0};
    space->undo = NULL;
    MemoryContextReset(space->memory);
}

bool buffer_can_load(const Space *space) { return space && space->made_in >= GetCurrentSubTransactionId(); }

void buffer_load_pairs(Space *space, const Pair *pairs, int count) {
    Assert(buffer_can_load(space) && 0 < count && count <= PIECE_KEYS_MAX);
    CHECK_FOR_INTERRUPTS();
    Bytes before = space->last_loaded;
    if (!before.data || bytes_compare(before, pairs[count - 1].key) < 0) {
        space->last_loaded = bytes_copy(TopTransactionContext, pairs[count - 1].key);
        if (before.data) pfree((char *)before.data);
    }
    buffer_check_number(space);
    buffer_place(space, NO_BYTES);
    buffer_await_place(space);
    gateway_load(pairs, count);
}

/* Returns the most keys that the next write batch of a bulk load may have. Replicas turn each large batch of new keys
 * into a data file, so the keys are divided evenly, which avoids a small last batch. A batch that begins among keys
 * which were loaded before has a fixed limit instead.
 */
static int keys_of_piece(const Space *space, Bytes first) {
    if (space_may_store(space, first)) return MERGED_KEYS_MAX;
    int pieces = (space->item_count + PIECE_KEYS_MAX - 1) / PIECE_KEYS_MAX;
    return (space->item_count + pieces - 1) / pieces;
}

void buffer_load(Space *space) {
    if (!buffer_can_load(space)) elog(ERROR, "cannot store rows early that a rollback would have to undo");
    Pair *pairs = palloc_array(Pair, Min(space->item_count, PIECE_KEYS_MAX));
    TreePlace gap = buffer_start(space);
    for (BufferItem *item = buffer_step(&gap, false); item;) {
        scratch_begin();
        int count = 0;
        int most = keys_of_piece(space, item->key);
        for (int size = 0; item && count < most; item = buffer_step(&gap, false)) {
            if (!item->write) continue;
            size += 2 * sizeof(int32) + chunk_weight(item_pair(item, item->write));
            if (count > 0 && size > PIECE_BYTES) break;
            space->first_reader = Max(space->first_reader, item->write->seen_from);
            Pair pair = item_pair(item, item->write);
            pairs[count++] = (Pair){pair.key, pair.value.length > 0 ? pair.value : NO_BYTES};
        }
        if (count > 0) buffer_load_pairs(space, pairs, count);
        scratch_end();
    }
    pfree(pairs);
    buffer_clear(space);
}

bool buffer_should_load(const Space *space) {
    if (!buffer_can_load(space)) return false;
    if (written_bytes > CROWDED_BYTES) return space->written_bytes >= CROWDED_LOAD_BYTES;
    return space->written_bytes >= (space->last_loaded.data ? NEXT_LOAD_BYTES : LOAD_BYTES);
}

void buffer_relieve(Bytes key) {
    Space *space = buffer_space(key);
    if (buffer_should_load(space)) buffer_load(space);
}

static void undo_last(Space *space) {
    Undo *undo = space->undo;
    set_write(space, undo->item, undo->write);
    undo->item->grant = undo->grant;
    space->undo = undo->older;
}

void buffer_roll_back(SubTransactionId first) {
    Assert(first > TopSubTransactionId);
    foreach_ptr(Space, space, spaces) {
        while (space->undo && space->undo->subtransaction >= first) undo_last(space);
        if (space->made_in < first) continue;
        /* The rolled-back subtransaction has created this table's or index's storage, so forget it. Keys that were
         * already bulk-loaded need no undo here: the gateway drops each loaded space that the commit doesn't list as
         * created.
         */
        Assert(space->written_bytes == 0);
        MemoryContextDelete(space->memory);
        spaces = foreach_delete_current(spaces, space);
    }
}

void buffer_end(void) {
    spill_end();
    placement_end();
    spaces = NIL;
    written_bytes = 0;
    unchecked_bytes = 0;
    last_write = 0;
}
