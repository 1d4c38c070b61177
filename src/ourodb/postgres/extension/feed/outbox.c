/* Keeps the transaction's list, and gives its record a place. The first bytes of a long list lie in a file. */

#include "outbox.h"

#include "../base/files.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../format/rows.h"
#include "../transaction/global_xids.h"
#include "../transaction/transaction.h"
#include "slots.h"

#include "access/xact.h"
#include "lib/ilist.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/spin.h"
#include "utils/memutils.h"

/* The list as it was before a subtransaction's first item. */
typedef struct {
    SubTransactionId subtransaction;
    uint64 bytes;
    uint64 count;
} Mark;

typedef struct {
    UnnamedFile file;
    uint64 file_bytes;
    StringInfoData tail;
    uint64 count;
    List *marks;
    FeedRecord record; /* What the commit has of it so far. */
} Items;

typedef struct {
    dlist_node link;
    FeedPlace place;
} Flight;

static struct {
    slock_t lock;
    FeedPlace last;
    dlist_head flying;            /* The commits without an outcome, by their places. */
    Flight flights[MAX_BACKENDS]; /* By the numbers of the backends. */
} *shared;

static Items items;
static bool is_flying;
static uint64 edition = 1;

void outbox_init(void) {
    shared = shared_memory(sizeof *shared);
    SpinLockInit(&shared->lock);
    dlist_init(&shared->flying);
}

uint64 outbox_edition(void) { return edition; }

StringInfo outbox_begin_item(ItemKind kind) {
    StringInfo item = makeStringInfo();
    pq_sendint32(item, 0);
    pq_sendbyte(item, kind);
    return item;
}

static void finish_item(StringInfo item) { *(uint32 *)item->data = pg_hton32(item->len - sizeof(uint32)); }

static void mark_subtransaction(void) {
    Mark mark = {GetCurrentSubTransactionId(), items.file_bytes + items.tail.len, items.count};
    if (!items.marks || ((Mark *)llast(items.marks))->subtransaction < mark.subtransaction)
        items.marks = lappend(items.marks, memcpy(palloc_object(Mark), &mark, sizeof mark));
}

static void add_to_file(const StringInfoData *bytes) {
    if (bytes->len > 0 && !unnamed_file_write(&items.file, items.file_bytes, bytes->data, bytes->len))
        file_fail("the temporary file of the feed");
    items.file_bytes += bytes->len;
}

void outbox_add(StringInfo item) {
    finish_item(item);
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    if (!items.tail.data) initStringInfo(&items.tail);
    if (IsSubTransaction()) mark_subtransaction();
    MemoryContextSwitchTo(caller);
    if (item->len <= FEED_PIECE_BYTES - items.tail.len) {
        appendBinaryStringInfoNT(&items.tail, item->data, item->len);
    } else {
        add_to_file(&items.tail);
        items.tail.len = 0;
        add_to_file(item);
    }
    items.count++;
}

static void land(void) {
    if (!is_flying) return;
    SpinLockAcquire(&shared->lock);
    dlist_delete(&shared->flights[MyProcNumber].link);
    SpinLockRelease(&shared->lock);
    is_flying = false;
}

static void take_place(FeedRecord *record) {
    land();
    Moment heard = gateway_last_heard(), committed = servers_last_commit();
    Flight *own = &shared->flights[MyProcNumber];
    SpinLockAcquire(&shared->lock);
    shared->last = (FeedPlace){Max(shared->last.after, Max(heard, committed)), shared->last.number + 1};
    record->place = own->place = shared->last;
    record->head.floor = dlist_is_empty(&shared->flying) ? (FeedPlace){own->place.after, own->place.number + 1}
                                                         : dlist_head_element(Flight, link, &shared->flying)->place;
    dlist_push_tail(&shared->flying, &own->link);
    SpinLockRelease(&shared->lock);
    is_flying = true;
}

static Bytes piece_at(Items *list, uint64 at) {
    if (at >= list->file_bytes) {
        int offset = at - list->file_bytes;
        return (Bytes){list->tail.data + offset, Min(FEED_PIECE_BYTES, list->tail.len - offset)};
    }
    int length = Min(FEED_PIECE_BYTES, list->file_bytes - at);
    char *bytes = palloc(length);
    unnamed_file_read(&list->file, at, bytes, length);
    return (Bytes){bytes, length};
}

/* Stores the pieces of a long list. Their place is only a name, whose time tells the trimmer their age. */
static void store_pieces(Items *list) {
    FeedRecord *record = &list->record;
    record->database = MyDatabaseId;
    record->seat = gateway_seat();
    if (list->file_bytes == 0 && list->tail.len <= FEED_PIECE_BYTES) return;
    /* A full disk would take them, as it takes the catalog. */
    if (gateway_cluster().has_full_disk)
        ereport(ERROR, errcode(ERRCODE_DISK_FULL),
                errmsg("a node's disk is too full for the changes that a slot needs"),
                errhint("Use smaller transactions, or drop the slot. `ouro status` names the node."));
    moment_durable();
    take_place(record);
    land();
    record->head.pieces = record->place;
    for (uint64 at = 0, end = list->file_bytes + list->tail.len; at < end;) {
        scratch_begin();
        Pair pieces[FEED_COMMIT_PIECES];
        int count = 0;
        for (; count < FEED_COMMIT_PIECES && at < end; at += pieces[count++].value.length)
            pieces[count] = (Pair){feed_piece_key(record, record->head.piece_count++), piece_at(list, at)};
        gateway_commit(CONNECTION_SIDE, NULL, 0, pieces, count);
        scratch_end();
    }
}

static Pair record_of(Items *list) {
    store_pieces(list);
    FeedRecord record = list->record;
    record.head.item_count = list->count;
    record.head.xid = global_xid_if_assigned() ? global_xid_if_assigned() : GetTopTransactionId();
    take_place(&record);
    Bytes head = {(char *)&record.head, sizeof(RecordHead)};
    return (Pair){feed_record_key(MyDatabaseId, record.seat, record.place),
                  bytes_join(head, (Bytes){list->tail.data, record.head.piece_count > 0 ? 0 : list->tail.len})};
}

Moment outbox_commit_alone(StringInfo item) {
    finish_item(item);
    Pair record = record_of(&(Items){.tail = *item, .count = 1});
    Moment time = gateway_commit(CONNECTION_SIDE, NULL, 0, &record, 1);
    land();
    return time;
}

void outbox_take_xid(void) {
    if (items.count > 0 && slots_are_listening()) global_xid_prepare_feed();
}

void outbox_before_commit(void) {
    if (items.count == 0 || !slots_are_listening()) return;
    /* A slot may have begun to listen since outbox_take_xid. */
    global_xid_prepare_feed();
    Pair record = record_of(&items);
    transaction_put(record.key, record.value);
}

void outbox_roll_back(SubTransactionId first) {
    land();
    while (items.marks && ((Mark *)llast(items.marks))->subtransaction >= first) {
        Mark *mark = llast(items.marks);
        items.file_bytes = Min(items.file_bytes, mark->bytes);
        items.tail.len = mark->bytes - items.file_bytes;
        items.count = mark->count;
        items.marks = list_delete_last(items.marks);
        pfree(mark);
        edition++;
    }
}

void outbox_end(void) {
    land();
    unnamed_file_close(&items.file);
    memset(&items, 0, sizeof items);
    edition++;
}
