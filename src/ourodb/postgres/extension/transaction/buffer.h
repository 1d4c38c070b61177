/* What a transaction has written and locked, in the backend's memory, space by space and in the order of the keys. */

#pragma once

#include "../base/gateway.h"
#include "../base/key_tree.h"
#include "../base/spill.h"

#include "nodes/pg_list.h"
#include "storage/itemptr.h"

typedef struct Write {
    Bytes value;
    CommandId seen_from;       /* The first command that sees it. */
    bool has_own_entries : 1;  /* The transaction has written all entries of this row, so no stored one is its own. */
    bool is_claimed : 1;       /* The row needs no further claim of its key (unique_checks.c). */
    bool leaves_partition : 1; /* With VALUE_MOVED: an update has taken the row to another partition. */
    bool is_locked;            /* While the transaction spills, ctids.c notes these two here. */
    ItemPointerData ctid;
    uint32 number; /* Counts the transaction's writes, and so orders those of one command. */
    struct Write *older;
    Pair *moved_to; /* With VALUE_MOVED, the row under its next key in the same table. */
} Write;

typedef struct Grant {
    LockTupleMode mode;
    uint32 call; /* The call of transaction_lock_stored. */
    struct Grant *weaker;
    Bytes stored; /* The store's value at the grant. Only KEY SHARE lets others change it. */
} Grant;

typedef struct BufferItem {
    Bytes key;    /* First, since the tree has its address. */
    Write *write; /* The newest write, or NULL. */
    Grant *grant; /* The newest lock, or NULL. */
} BufferItem;

/* What an earlier moment finds in a new space (rewrites.h). */
typedef enum {
    PAST_UNKNOWN,
    PAST_NONE,   /* A table that is new, truncated or altered. */
    PAST_COPIED, /* Its keys and values were those of another space. */
} Past;

typedef struct Space {
    char prefix[SPACE_BYTES];
    SubTransactionId made_in; /* If this transaction made the space: then it is private, and needs no locks. */
    uint64 serial;            /* Rises in the order in which spaces were made. */
    Bytes last_loaded;        /* The highest key that a private space has in the store. */
    CommandId first_reader;   /* Builds and loads keep no older versions, so earlier commands can't read the space. */
    Past past;
    char source[SPACE_BYTES]; /* The space that was copied, with PAST_COPIED. */
    bool is_ahead;            /* It was filled from the newest keys of `basis`, which the snapshot may not have. */
    char basis[SPACE_BYTES];
    Size written_bytes;
    Size freed_bytes; /* Of the stored long values that it deletes. Replicas copy these to the history. */
    MemoryContext memory;
    KeyTree items;
    int item_count;
    int write_count;    /* The items with a write. */
    bool has_inherited; /* It has inherited its shards (placement.h). */
    bool is_moving;
    bool has_huge_value; /* It has got a value of over HUGE_VALUE_BYTES (flushes.c). */
    bool is_flushed;     /* Its writes have gone ahead of the commit (flushes.h). */
    bool stays_in_place; /* A COPY has found that it can't move this table (write/copying.c). */
    struct Undo *undo;
} Space;

static inline Bytes space_prefix(const Space *space) { return (Bytes){space->prefix, SPACE_BYTES}; }

static inline bool space_is_private(const Space *space) { return space && space->made_in != InvalidSubTransactionId; }

/* Whether the store can have this key, or a later one of the space. */
static inline bool space_may_store(const Space *space, Bytes key) {
    return !space_is_private(space) || (space->last_loaded.data && bytes_compare(key, space->last_loaded) <= 0);
}

/* Whether the transaction has locked a key at least so strongly, and not written it. The item may be NULL. */
static inline bool item_is_held(const BufferItem *item, LockTupleMode mode) {
    return item && !item->write && item->grant && item->grant->mode >= mode;
}

/* The gap before a space's first item. */
static inline TreePlace buffer_start(Space *space) { return tree_before(&space->items, space_prefix(space)); }

/* Steps over the item beside a gap and returns it, or NULL at the end. */
static inline BufferItem *buffer_step(TreePlace *gap, bool is_backward) {
    return (BufferItem *)tree_step(gap, is_backward);
}

static inline Pair item_pair(const BufferItem *item, const Write *write) { return (Pair){item->key, write->value}; }

/* The space of a key, or NULL if the transaction has nothing there. */
Space *buffer_space(Bytes key);

Space *buffer_ensure_space(Bytes key);

/* Returns the transaction's spaces in the order of their prefixes. */
List *buffer_spaces(void);

void buffer_make_space(Bytes prefix);

/* Checks a new space's number with OidMethods.check_own. The copy of a template keeps its numbers. */
void buffer_check_number(const Space *space);

/* The first gives a new space the range borders and locations of its predecessor or `template` (placement.h), once. The
 * second waits until its ranges have moved there.
 */
void buffer_place(Space *space, Bytes template);
void buffer_await_place(Space *space);

/* Notes that a new space has the same keys and versions as another. */
void buffer_copies_space(Bytes prefix, Bytes source);

/* Returns a key's item, or NULL if there is none. */
BufferItem *buffer_find(Bytes key);

/* The newest write that a command sees. Both item and result may be NULL. */
Write *item_write_seen(const BufferItem *item, CommandId command);

/* The newest write up to a number. Both item and result may be NULL. */
Write *item_write_until(const BufferItem *item, uint32 number);
#define LAST_WRITE PG_UINT32_MAX

/* The number of the transaction's newest write. */
uint32 buffer_last_write(void);

BufferItem *buffer_put(Bytes key, Bytes value, CommandId seen_from);

/* Takes all writes from an item, outside any savepoint. */
void buffer_forget(BufferItem *item);

void buffer_grant(Bytes key, LockTupleMode mode, uint32 call, Bytes stored);

/* Forgets the newest row lock (grant) that is recorded for an item's key. The weaker one before it, if any, remains. */
void buffer_revoke(BufferItem *item);

/* Allocates memory that lasts as long as the space's items. */
void *buffer_allocate(Space *space, Size bytes);

Size buffer_written_bytes(void);

/* Whether the writes may soon be more than a commit takes. */
bool buffer_is_full(void);

/* Whether a space's writes may go to the store before the commit. This transaction must have made the space, and in the
 * current subtransaction or a later one: a rollback can't undo such writes, except by dropping the whole space.
 */
bool buffer_can_load(const Space *space);

/* Moves a space's writes to the store, and frees its items. */
void buffer_load(Space *space);

/* Moves ascending pairs to the store, past the buffer. No command may need older versions of their keys. */
void buffer_load_pairs(Space *space, const Pair *pairs, int count);

/* Whether a space can be loaded, and has enough writes for it. */
bool buffer_should_load(const Space *space);

/* Calls buffer_load for a key's space, if buffer_should_load says so. */
void buffer_relieve(Bytes key);

/* Frees a space's items. */
void buffer_clear(Space *space);

/* Undoes the writes, locks and new spaces of the subtransactions from `first` on. */
void buffer_roll_back(SubTransactionId first);

void buffer_end(void);
