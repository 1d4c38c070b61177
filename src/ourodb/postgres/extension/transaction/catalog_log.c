/* Writes and reads the entries of the catalog's log.
 *
 * The head's lock puts all DDL into one order, and its holder first waits until its server has adopted all earlier
 * entries. The applier ends a transaction whose catalog rows conflict with these. So PostgreSQL's own unique indexes
 * and row versions are the whole validation.
 */

#include "catalog_log.h"

#include "../base/servers.h"
#include "../format/catalog_keys.h"
#include "lock_broadcasts.h"

#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/memutils.h"

static StringInfo notes;
static bool is_required;

static void add_cell(StringInfo entry, Bytes cell) {
    pq_sendint32(entry, cell.data ? cell.length : -1);
    if (cell.data) pq_sendbytes(entry, cell.data, cell.length);
}

static void add_note(StringInfo entry, NoteKind kind, Bytes object, Bytes value) {
    add_cell(entry, bytes_join(bytes_join(ENTRIES_PREFIX, (Bytes){&(char){kind}, 1}), object));
    add_cell(entry, value);
}

void catalog_log_note(NoteKind kind, Bytes object, Bytes value) {
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    if (!notes) notes = makeStringInfo();
    add_note(notes, kind, object, value);
    MemoryContextSwitchTo(caller);
}

void catalog_log_require_entry(void) { is_required = true; }

bool catalog_log_is_required(void) { return is_required; }

void catalog_log_end(void) {
    notes = NULL;
    is_required = false;
}

/* Builds the entry of the catalog's log from which the other servers replay this commit's DDL: its writes to the
 * catalog, and its notes. Returns NULL if the commit writes no catalog key, creates or drops no storage (`fate_count`),
 * and nobody has required an entry.
 */
static StringInfo entry_of(int fate_count, const Pair *writes, int write_count) {
    uint64 own = bytes_word(catalog_space(MyDatabaseId), 0), shared = bytes_word(catalog_space(InvalidOid), 0);
    StringInfo entry = makeStringInfo();
    add_note(entry, NOTE_DATABASE, (Bytes){"", 0}, (Bytes){(char *)&MyDatabaseId, sizeof MyDatabaseId});
    add_note(entry, NOTE_LOCKS, (Bytes){"", 0}, lock_broadcasts_for_replay());
    int empty_bytes = entry->len;
    for (int i = 0; i < write_count; i++) {
        uint64 space = bytes_word(writes[i].key, 0);
        if (space != own && space != shared) continue;
        add_cell(entry, writes[i].key);
        add_cell(entry, writes[i].value);
    }
    if (entry->len == empty_bytes && fate_count == 0 && !is_required) return NULL;
    if (notes) appendBinaryStringInfo(entry, notes->data, notes->len);
    foreach_ptr(Space, space, buffer_spaces()) {
        if (!space_is_private(space)) continue;
        Bytes source = {space->source, SPACE_BYTES};
        add_note(entry, NOTE_SPACE, space_prefix(space), bytes_join((Bytes){&(char){space->past}, 1}, source));
    }
    return entry;
}

static Bytes bytes_of_number(uint64 number, int length) {
    number = pg_hton64(number);
    return bytes_copy(CurrentMemoryContext, (Bytes){(char *)&number + sizeof number - length, length});
}

static bool may_have_entry(void) {
    return is_required || buffer_space(catalog_space(MyDatabaseId)) || buffer_space(catalog_space(InvalidOid));
}

uint64 catalog_log_add(int fate_count, Pair **writes, int *write_count) {
    StringInfo entry = fate_count > 0 || may_have_entry() ? entry_of(fate_count, *writes, *write_count) : NULL;
    if (!entry) return 0;
    Pair head = {.key = HEAD_KEY};
    gateway_lock(CONNECTION_MAIN, &head, 1, LockTupleExclusive, 0);
    uint64 number = 1 + (head.value.data ? bytes_word(head.value, 0) : 0);
    servers_await_entry(number - 1);
    head.value = bytes_of_number(number, sizeof number);
    Bytes prefix = bytes_join(ENTRIES_PREFIX, head.value);
    Pair *all = palloc_array(Pair, *write_count + 2 + entry->len / ENTRY_PIECE_BYTES);
    int count = 0, at = 0;
    all[count++] = head;
    while (at < *write_count && bytes_compare((*writes)[at].key, prefix) < 0) all[count++] = (*writes)[at++];
    for (int offset = 0; offset < entry->len; offset += ENTRY_PIECE_BYTES) {
        Bytes key = bytes_join(prefix, bytes_of_number(1 + offset / ENTRY_PIECE_BYTES, sizeof(uint32)));
        all[count++] = (Pair){key, {entry->data + offset, Min(ENTRY_PIECE_BYTES, entry->len - offset)}};
    }
    while (at < *write_count) all[count++] = (*writes)[at++];
    *writes = all;
    *write_count = count;
    return number;
}

static Bytes take_entry_cell(StringInfo entry) {
    int length = (int32)pq_getmsgint(entry, sizeof(int32));
    return length < 0 ? NO_BYTES : (Bytes){pq_getmsgbytes(entry, length), length};
}

List *catalog_log_decode(const Bytes *pieces, int count) {
    StringInfo entry = makeStringInfo();
    for (int i = 0; i < count; i++) appendBinaryStringInfo(entry, pieces[i].data, pieces[i].length);
    List *pairs = NIL;
    while (entry->cursor < entry->len) {
        Pair *pair = palloc_object(Pair);
        pair->key = take_entry_cell(entry);
        pair->value = take_entry_cell(entry);
        bytes_require(pair->key, SPACE_BYTES + 1, "key in the catalog's log");
        pairs = lappend(pairs, pair);
    }
    return pairs;
}

Bytes catalog_log_object(const Pair *pair, NoteKind kind) {
    bool is_note = memcmp(pair->key.data, ENTRIES_PREFIX.data, SPACE_BYTES) == 0;
    return is_note && pair->key.data[SPACE_BYTES] == (char)kind ? bytes_from(pair->key, SPACE_BYTES + 1) : NO_BYTES;
}
