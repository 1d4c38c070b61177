/* Merges the *streams* of all servers: the records of each seat, in the order of their places.
 *
 * Commits don't end in that order. So a turn reads each stream from its floor, and a record waits until no unread place
 * can have an earlier one. Records never change, so the reads take the newest values, and need no history.
 */

#include "reader.h"

#include "../format/rows.h"

#include "libpq/pqformat.h"
#include "miscadmin.h"

typedef struct {
    uint64 seat;
    FeedPlace floor;  /* The next turn needs no earlier record. */
    FeedPlace unread; /* Where this turn goes on. All records from here on are later than its `after`. */
} Stream;

typedef struct {
    pairingheap_node node;
    FeedRecord record;
} Waiting;

/* The heap gives the greatest first. Each reader must find the same order, since it shows in the LSNs. */
static int compare_waiting(const pairingheap_node *left, const pairingheap_node *right, void *argument) {
    const FeedRecord *one = &((const Waiting *)left)->record, *other = &((const Waiting *)right)->record;
    if (one->time != other->time) return pg_cmp_u64(other->time, one->time);
    if (one->seat != other->seat) return pg_cmp_u64(other->seat, one->seat);
    return pg_cmp_u64(other->place.number, one->place.number);
}

FeedReader *reader_open(const char *slot, Moment position) {
    FeedReader *reader = palloc_object(FeedReader);
    *reader = (FeedReader){slot, position, position, CurrentMemoryContext,
                           .waiting = pairingheap_allocate(compare_waiting, NULL)};
    return reader;
}

static Bytes key_at(uint64 seat, FeedPlace place) { return feed_record_key(MyDatabaseId, seat, place); }

static FeedPlace place_after(FeedPlace place) { return (FeedPlace){place.after, place.number + 1}; }

/* Returns the floor of the last record which the reader has passed. */
static FeedPlace first_floor(const FeedReader *reader, FeedRecord first) {
    Span span = {key_at(first.seat, first.place), key_at(first.seat, (FeedPlace){.after = reader->position})};
    while (!span_is_empty(span)) {
        Scanned page = gateway_scan_timed(&span, 1, true, FIRST_PAGE_ROWS);
        for (int i = 0; i < page.count; i++) {
            FeedRecord record = feed_record_in(page.pairs[i]);
            if (record.time <= reader->position) return record.head.floor;
        }
        span.end = page.reached;
    }
    return (FeedPlace){0};
}

/* The first record of an unknown stream; with `has_tails` also one from a known stream's floor on. */
static Pair first_news(const FeedReader *reader, bool has_tails) {
    Span *spans = palloc_array(Span, list_length(reader->streams) + 1);
    Span rest = span_under(feed_prefix_in(FEED_RECORD, MyDatabaseId));
    int count = 0;
    foreach_ptr(Stream, stream, reader->streams) {
        spans[count] = (Span){rest.first, key_at(stream->seat, (FeedPlace){0})};
        count += !span_is_empty(spans[count]);
        rest.first = has_tails ? key_at(stream->seat, stream->floor) : key_at(stream->seat + 1, (FeedPlace){0});
    }
    spans[count++] = rest;
    return feed_first_in(spans, count);
}

static void add_stream(FeedReader *reader, FeedRecord first) {
    Stream stream = {.seat = first.seat, .floor = first_floor(reader, first)};
    int position = 0;
    foreach_ptr(Stream, each, reader->streams) position += each->seat < stream.seat;
    MemoryContext caller = MemoryContextSwitchTo(reader->memory);
    reader->streams = list_insert_nth(reader->streams, position, memcpy(palloc_object(Stream), &stream, sizeof stream));
    MemoryContextSwitchTo(caller);
}

void reader_aim(FeedReader *reader, Moment goal) {
    Assert(pairingheap_is_empty(reader->waiting));
    if (goal <= reader->position) return;
    reader->goal = goal;
    reader->is_unchecked = true;
    bool has_news = first_news(reader, true).key.data;
    for (Pair first; has_news && (first = first_news(reader, false)).key.data;)
        add_stream(reader, feed_record_in(first));
    foreach_ptr(Stream, stream, reader->streams) stream->unread = has_news ? stream->floor : (FeedPlace){.after = goal};
}

static void raise_floor(Stream *stream, FeedPlace floor) {
    if (floor.after > stream->floor.after ||
        (floor.after == stream->floor.after && floor.number > stream->floor.number))
        stream->floor = floor;
}

static void take_record(FeedReader *reader, Stream *stream, FeedRecord record) {
    if (record.time <= record.place.after) elog(ERROR, "a record of the feed has committed before its place");
    stream->unread = place_after(record.place);
    if (record.time > reader->goal) return;
    raise_floor(stream, record.head.floor);
    if (record.time <= reader->position) return;
    /* Else an idle reader would read the last burst again and again. */
    if (record.place.number == stream->floor.number) raise_floor(stream, stream->unread);
    Waiting *waiting = MemoryContextAlloc(reader->memory, sizeof(Waiting) + record.list.length);
    waiting->record = record;
    waiting->record.list.data = memcpy(waiting + 1, record.list.data, record.list.length);
    pairingheap_add(reader->waiting, &waiting->node);
}

static void read_page(FeedReader *reader, Stream *stream) {
    scratch_begin();
    FeedPlace end = {.after = reader->goal};
    Span span = {key_at(stream->seat, stream->unread), key_at(stream->seat, end)};
    Scanned page = {0};
    for (; page.count == 0 && !span_is_empty(span); span.first = page.reached)
        page = gateway_scan_timed(&span, 1, false, FEED_PAGE_RECORDS);
    for (int i = 0; i < page.count; i++) take_record(reader, stream, feed_record_in(page.pairs[i]));
    if (span_is_empty(span)) stream->unread = end;
    reader->is_unchecked = true;
    scratch_end();
}

static Moment next_time(const FeedReader *reader) {
    if (pairingheap_is_empty(reader->waiting)) return reader->goal;
    return ((Waiting *)pairingheap_first(reader->waiting))->record.time;
}

/* The stream that may still have the earliest record, or NULL if none can precede the next one. */
static Stream *hindmost(const FeedReader *reader) {
    Stream *found = NULL;
    foreach_ptr(Stream, stream, reader->streams) {
        if (stream->unread.after < (found ? found->unread.after : next_time(reader))) found = stream;
    }
    return found;
}

/* The reads have missed nothing if the slot still holds the trimmer back. */
static void check_slot(FeedReader *reader) {
    if (reader->is_unchecked && time_before(slot_read(reader->slot).confirmed) > reader->position)
        ereport(ERROR, errcode(ERRCODE_OBJECT_IN_USE),
                errmsg("replication slot \"%s\" has had another reader meanwhile", reader->slot));
    reader->is_unchecked = false;
}

List *reader_next(FeedReader *reader) {
    for (Stream *stream; (stream = hindmost(reader));) read_page(reader, stream);
    check_slot(reader);
    reader->position = next_time(reader);
    List *records = NIL;
    while (!pairingheap_is_empty(reader->waiting) && next_time(reader) == reader->position) {
        Waiting *waiting = (Waiting *)pairingheap_remove_first(reader->waiting);
        waiting->record.list = bytes_copy(CurrentMemoryContext, waiting->record.list);
        records = lappend(records, memcpy(palloc_object(FeedRecord), &waiting->record, sizeof(FeedRecord)));
        pfree(waiting);
    }
    return records;
}

/* Walks over a record's items. */
typedef struct {
    const FeedRecord *record;
    uint32 next_piece;
    StringInfoData bytes;
} ItemWalk;

static ItemWalk item_walk(const FeedRecord *record) {
    ItemWalk walk = {.record = record};
    initStringInfo(&walk.bytes);
    appendBinaryStringInfo(&walk.bytes, record->list.data, record->list.length);
    return walk;
}

static void require_bytes(ItemWalk *walk, int count) {
    StringInfo bytes = &walk->bytes;
    while (bytes->len - bytes->cursor < count) {
        scratch_begin();
        Pair piece = {.key = feed_piece_key(walk->record, walk->next_piece++)};
        gateway_get(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, &piece, 1);
        if (!piece.value.data)
            ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("the replication slot has lost the rest of a transaction"));
        bytes->len -= bytes->cursor;
        memmove(bytes->data, bytes->data + bytes->cursor, bytes->len);
        bytes->cursor = 0;
        appendBinaryStringInfo(bytes, piece.value.data, piece.value.length);
        scratch_end();
    }
}

/* Returns the next item's kind and body, which last until the next call. */
static StringInfoData item_walk_next(ItemWalk *walk) {
    require_bytes(walk, sizeof(uint32));
    int length = pq_getmsgint(&walk->bytes, sizeof(uint32));
    require_bytes(walk, length);
    StringInfoData item;
    initReadOnlyStringInfo(&item, (char *)pq_getmsgbytes(&walk->bytes, length), length);
    return item;
}

void reader_visit_items(List *records, void (*visit)(void *state, FeedItem *item), void *state) {
    uint64 left = 0;
    foreach_ptr(FeedRecord, record, records) left += record->head.item_count;
    foreach_ptr(FeedRecord, record, records) {
        ItemWalk walk = item_walk(record);
        for (uint64 i = 0; i < record->head.item_count; i++, left--) {
            scratch_begin();
            FeedItem item = {.body = item_walk_next(&walk),
                             .lsn = lsn_of_commit(record->time - left) + 1,
                             .is_last = left == 1,
                             .is_alone = list_length(records) == 1,
                             .asks_keepalive = left % FEED_PAGE_RECORDS == 0};
            item.kind = pq_getmsgbyte(&item.body);
            if (item.kind > ITEM_MESSAGE)
                elog(ERROR, "a record of the feed has an item of the unknown kind %d", item.kind);
            visit(state, &item);
            scratch_end();
        }
    }
}
