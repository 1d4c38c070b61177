/* Reads a database's records in the order of their commits. */

#pragma once

#include "slots.h"

#include "lib/pairingheap.h"

typedef struct {
    const char *slot;
    Moment position; /* The reader has given all commits up to this time. */
    Moment goal;
    MemoryContext memory;
    List *streams; /* By their seats. */
    pairingheap *waiting;
    bool is_unchecked; /* It has read since it last looked at its slot. */
} FeedReader;

/* Opens a reader in the current memory context. */
FeedReader *reader_open(const char *slot, Moment position);

/* Begins a turn, which leads up to a moment. */
void reader_aim(FeedReader *reader, Moment goal);

/* The FeedRecords of the next time, or NIL at the end of the turn. */
List *reader_next(FeedReader *reader);

/* One item of a transaction. */
typedef struct {
    ItemKind kind;
    StringInfoData body;
    XLogRecPtr lsn;
    bool is_last;
    bool is_alone; /* Its record has its time to itself. */
    bool
        asks_keepalive; /* Now and then, lest a long transaction with nothing for the client look like a dead server. */
} FeedItem;

/* Calls `visit` for each item of the records of one time. The item and the current memory context end with the call. */
void reader_visit_items(List *records, void (*visit)(void *state, FeedItem *item), void *state);
