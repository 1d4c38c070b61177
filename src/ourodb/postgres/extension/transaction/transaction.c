/* Reads, locks and commits for PostgreSQL's transaction.
 *
 * Reads lay the buffer over the store, and the commit sends the buffer.
 *
 * Each of PostgreSQL's snapshots has a moment. At READ COMMITTED a plan takes it once it has its table locks, and
 * any other scan with its first read. At REPEATABLE READ all share one, except for the "latest" snapshots, with which
 * PostgreSQL checks constraints.
 */

#include "transaction.h"

#include <unistd.h>

#include "../base/cache.h"
#include "../base/errors.h"
#include "../base/servers.h"
#include "../format/keys.h"
#include "as_of.h"
#include "buffer.h"
#include "cached_reads.h"
#include "catalog_log.h"
#include "catalog_version.h"
#include "commit_timestamps.h"
#include "commits.h"
#include "ddl_barrier.h"
#include "flushes.h"
#include "global_xids.h"
#include "lock_broadcasts.h"
#include "read_sets.h"
#include "rewrites.h"
#include "stale_reads.h"
#include "statement.h"

#include "access/xact.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

enum { MARK_OF_LATEST = 1 };

typedef struct {
    Bytes prefix;
    SubTransactionId subtransaction;
} Drop;

static struct {
    Moment moment;
    Moment last_read;
    List *drops;
    bool changes_catalog;
    bool changes_definitions;
    bool drops_database;
    bool has_rolled_back;
    uint32 lock_calls;
} transaction;

static Moment newest = MOMENT_NEWEST;

ReadView view_newest(void) { return (ReadView){&newest, InvalidCommandId}; }

ReadView view_of(Snapshot snapshot) {
    if (!snapshot) return view_newest();
    if (!IsMVCCSnapshot(snapshot)) return (ReadView){palloc0_object(Moment), InvalidCommandId};
    if (is_as_of && as_of_moment()) return (ReadView){as_of_moment(), snapshot->curcid};
    if (IsolationUsesXactSnapshot() && snapshot->speculativeToken != MARK_OF_LATEST)
        return (ReadView){&transaction.moment, snapshot->curcid};
    /* This snapshot needs a read timestamp of its own, and SnapshotData has no field for one. So borrow
     * snapXactCompletionCount: in a copied snapshot PostgreSQL sets it to zero, which is MOMENT_NEW (not taken yet),
     * and never reads it. A static snapshot uses that field, so it gets a new timestamp for each view.
     */
    return (ReadView){snapshot->copied ? &snapshot->snapXactCompletionCount : palloc0_object(Moment), snapshot->curcid};
}

bool view_begin(ReadView view) {
    if (*view.moment != MOMENT_NEW) return false;
    *view.moment = moment_open();
    return true;
}

bool transaction_begin_moment(void) {
    static bool is_latest_marked;
    as_of_begin_statement();
    if (!IsolationUsesXactSnapshot() || !FirstSnapshotSet || IsInParallelMode()) return false;
    /* At REPEATABLE READ, the snapshots of GetLatestSnapshot(), with which PostgreSQL checks constraints, must not read
     * at the transaction's timestamp. So view_of has to recognize them. They are all copies of one static structure, so
     * marking that once marks them all. speculativeToken is free for this, since only dirty snapshots use it.
     * The same holds for the catalog's snapshots, by which PostgreSQL reads a large object that is open for writing.
     */
    if (!is_latest_marked) {
        GetLatestSnapshot()->speculativeToken = MARK_OF_LATEST;
        GetCatalogSnapshot(RelationRelationId)->speculativeToken = MARK_OF_LATEST;
    }
    is_latest_marked = true;
    bool is_new = view_begin((ReadView){.moment = &transaction.moment});
    if (is_new) stale_reads_resolve(&transaction.moment);
    moment_resolve(&transaction.moment);
    return is_new && !is_as_of;
}

void transaction_follow(Snapshot snapshot, Moment moment) {
    Assert(snapshot->copied && !moment_is_open(moment));
    /* A snapshot from shared memory has any value in this field. */
    snapshot->speculativeToken = 0;
    *view_of(snapshot).moment = moment;
}

static Moment *moment_for(ReadView view, const Space *space) { return space_is_private(space) ? &newest : view.moment; }

void transaction_fill_from(Bytes prefix, Bytes source) {
    Space *space = buffer_space(prefix), *original = buffer_space(source);
    bool has_snapshot = IsolationUsesXactSnapshot() && !moment_is_open(transaction.moment);
    space->is_ahead = space_is_private(original) ? original->is_ahead : has_snapshot;
    memmove(space->basis, space_is_private(original) ? original->basis : source.data, SPACE_BYTES);
}

static uint64 digest_of(Bytes prefix, Moment moment) {
    MemoryContext caller = CurrentMemoryContext;
    uint64 digest = 0;
    for (Span rest = span_under(prefix); !span_is_empty(rest);) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Pair *pairs;
        for (int i = 0, count = rewrites_scan(&moment, &rest, false, PAGE_ROWS_MAX, &pairs); i < count; i++) {
            digest = hash_bytes_extended((const uint8 *)pairs[i].key.data, pairs[i].key.length, digest);
            digest = hash_bytes_extended((const uint8 *)pairs[i].value.data, pairs[i].value.length, digest);
        }
        rest = span_copy(caller, rest);
        scratch_end();
    }
    return digest;
}

/* A space that the transaction has filled has no older versions. If others have changed its basis since the snapshot, a
 * reader would see their commits, where PostgreSQL's wouldn't. Few read after such DDL, so only they pay for the test.
 */
static void check_basis(const Space *space) {
    Bytes basis = bytes_copy(CurrentMemoryContext, (Bytes){space->basis, SPACE_BYTES});
    if (digest_of(basis, transaction.moment) != digest_of(basis, MOMENT_NEWEST))
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("could not serialize access to a table that has changed before this transaction rewrote it"),
                errhint("The transaction might succeed if it locks the table before its first query."));
    foreach_ptr(Space, other, buffer_spaces()) other->is_ahead &= memcmp(other->basis, basis.data, SPACE_BYTES) != 0;
}

static void check_reader(ReadView view, const Space *space) {
    if (space && space->is_ahead && view.moment == &transaction.moment) check_basis(space);
    if (!space || view.command >= space->first_reader) return;
    refuse("reading a table as it was before the transaction's own index build, rewrite or large COPY",
           "Declare the cursor afterwards, or make the function that reads the table VOLATILE.");
}

static void note_read(ReadView view, Bytes key) {
    if (*view.moment != MOMENT_NEWEST && !key_is_of_long_value(key)) transaction.last_read = *view.moment;
}

/* Whether a read of this key must be recorded for the commit's check at SERIALIZABLE. Only the rows and index entries
 * of existing tables count. The catalog, which cache_covers excludes, is protected by PostgreSQL's locks. Long
 * (out-of-line) values never change, and nobody else can write storage that this transaction has created. Large
 * objects have spaces with low numbers, and PostgreSQL doesn't check their readers either.
 */
static bool is_serializable(Bytes key) {
    return IsolationIsSerializable() && cache_covers(key) && (Oid)bytes_word(key, 0) >= FirstNormalObjectId &&
           !key_is_of_long_value(key) && !space_is_private(buffer_space(key));
}

Moment transaction_last_read(void) { return transaction.last_read; }

static Bytes readable(Bytes value) { return value.length > 0 ? value : NO_BYTES; }

int transaction_get_some(ReadView view, Pair *pairs, int count) {
    Assert(view.moment);
    count = Min(count, BATCH_KEYS_MAX);
    Pair *asked = palloc_array(Pair, count);
    int *positions = palloc_array(int, count);
    int asked_count = 0;
    for (int i = 0; i < count; i++) {
        Space *space = buffer_space(pairs[i].key);
        check_reader(view, space);
        Write *write = item_write_seen(buffer_find(pairs[i].key), view.command);
        pairs[i].value = write ? readable(write->value) : NO_BYTES;
        if (write || !space_may_store(space, pairs[i].key)) continue;
        positions[asked_count] = i;
        asked[asked_count++] = pairs[i];
    }
    if (asked_count == 0) return count;
    int filled = rewrites_get_some(moment_for(view, buffer_space(asked->key)), asked, asked_count);
    note_read(view, asked->key);
    for (int i = 0; i < filled; i++) pairs[positions[i]].value = asked[i].value;
    for (int i = 0; i < filled && view.moment == &transaction.moment && is_serializable(asked[i].key); i++) {
        /* Don't record a row that a foreign key's check has found. The check locks that row, which protects its key,
         * and other transactions may change the other columns without failing ours. A key that it found absent is
         * recorded.
         */
        if (!asked[i].value.data || !statement_is_of_foreign_key()) read_set_add_key(asked[i].key);
    }
    return filled < asked_count ? positions[filled] : count;
}

void transaction_get(ReadView view, Pair *pairs, int count) {
    for (int filled = 0; filled < count;) filled += transaction_get_some(view, pairs + filled, count - filled);
}

Bytes transaction_get_one(ReadView view, Bytes key) {
    Pair pair = {.key = key};
    transaction_get(view, &pair, 1);
    return pair.value;
}

static bool is_within(const BufferItem *item, Span span) {
    return item && bytes_compare(item->key, span.first) >= 0 && bytes_compare(item->key, span.end) < 0;
}

/* Merges the transaction's buffered writes with `stored`, which has all stored pairs of the span, into `merged`. Stops
 * at `room` pairs, and returns their count.
 */
static int merge(ReadView view, Span span, bool is_backward, const Pair *stored, int stored_count, Pair *merged,
                 int room) {
    Assert(stored_count < room);
    Space *space = buffer_space(span.first);
    TreePlace gap = tree_before(&space->items, is_backward ? span.end : span.first);
    BufferItem *item = buffer_step(&gap, is_backward);
    int count = 0;
    for (int at = 0; count < room;) {
        if (!is_within(item, span)) item = NULL;
        if (!item && at == stored_count) break;
        int order = item ? -1 : 1;
        if (item && at < stored_count) order = bytes_compare(item->key, stored[at].key) * (is_backward ? -1 : 1);
        if (order > 0) {
            merged[count++] = stored[at++];
            continue;
        }
        Write *write = item_write_seen(item, view.command);
        if (write && order == 0) at++;
        if (write && write->value.length > 0) merged[count++] = item_pair(item, write);
        item = buffer_step(&gap, is_backward);
    }
    return count;
}

/* Completes a page of a scan that the store has answered. Records the part of the span that the page covers for the
 * check at SERIALIZABLE, and merges the transaction's own buffered writes into the page.
 */
static Scanned finish_scan(ReadView view, Span covered, bool is_backward, int count_max, Scanned stored) {
    Space *space = buffer_space(covered.first);
    note_read(view, covered.first);
    *(is_backward ? &covered.first : &covered.end) = stored.reached;
    if (view.moment == &transaction.moment && is_serializable(covered.first)) read_set_add_page(covered, stored.count);
    if (!space || space->written_bytes == 0) return stored;
    int room = stored.count + Min(count_max, BATCH_KEYS_MAX);
    Scanned page = {palloc_array(Pair, room), .reached = stored.reached};
    page.count = merge(view, covered, is_backward, stored.pairs, stored.count, page.pairs, room);
    if (page.count < room) return page;
    Bytes last = page.pairs[page.count - 1].key;
    page.reached = is_backward ? last : bytes_join(last, (Bytes){"", 1});
    return page;
}

static Scanned scan_one(ReadView view, Span span, bool is_backward, int count_max) {
    Assert(view.moment && !span_is_empty(span));
    Space *space = buffer_space(span.first);
    check_reader(view, space);
    Scanned stored = {.reached = is_backward ? span.first : span.end};
    if (space_may_store(space, span.first)) {
        Span rest = span;
        stored.count = rewrites_scan(moment_for(view, space), &rest, is_backward, count_max, &stored.pairs);
        stored.reached = is_backward ? rest.end : rest.first;
    }
    return finish_scan(view, span, is_backward, count_max, stored);
}

int transaction_scan(ReadView view, Span *span, bool is_backward, int count_max, Pair **pairs) {
    return scanned_take(scan_one(view, *span, is_backward, count_max), span, is_backward, pairs);
}

/* Scans several spans of one table or index in one request, and returns a page for each. That doesn't work if this
 * transaction has created the storage, if it reads the past (ourodb.as_of), or if the storage is newer than the read
 * timestamp: such reads may need other storage or another timestamp. The pages then have no `reached` bound, which
 * tells the caller to scan each span by itself.
 */
static Scanned *scan_together(ReadView view, const Span *spans, int count, bool is_backward, int count_max) {
    Space *space = buffer_space(spans->first);
    check_reader(view, space);
    if (space_is_private(space) || moment_is_past(*view.moment)) return palloc0_array(Scanned, count);
    moment_resolve(view.moment);
    if (rewrites_is_later(spans->first, *view.moment)) return palloc0_array(Scanned, count);
    bool is_cached = cached_reads_serve(*view.moment, spans->first);
    return (is_cached ? cached_scan_each : gateway_scan_each)(*view.moment, spans, count, is_backward, count_max);
}

Scanned *transaction_scan_each(ReadView view, const Span *spans, int count, bool is_backward, int count_max) {
    Scanned *pages = scan_together(view, spans, count, is_backward, count_max);
    for (int i = 0; i < count; i++) {
        pages[i] = pages[i].reached.data ? finish_scan(view, spans[i], is_backward, count_max, pages[i])
                                         : scan_one(view, spans[i], is_backward, count_max);
    }
    return pages;
}

static bool lock_stored(Pair *pairs, int count, LockTupleMode mode, int flags, int free_count) {
    Pair *asked = palloc_array(Pair, count);
    int *positions = palloc_array(int, count);
    int asked_count = 0;
    for (int i = 0; i < count; i++) {
        BufferItem *item = buffer_find(pairs[i].key);
        if (item && item->grant && item->grant->mode >= mode) {
            pairs[i].value = item->grant->stored;
            continue;
        }
        positions[asked_count] = i;
        asked[asked_count++] = pairs[i];
    }
    /* If the transaction holds many locks, this moves the earlier ones to the nodes' disks, where they can't be
     * released one by one. transaction_give_back releases the locks with the current call number, so advance that
     * number now, in case the request below fails.
     */
    if (asked_count > 0 && flushes_before_lock(asked, asked_count)) transaction.lock_calls++;
    /* A lock on a newer value normally advances this server's last read timestamp to that value's
     * time, and FLAG_WITH_HEAD lets it skip that request. Allow this only for the keys of tables and indexes, which
     * cache_covers tests. A catalog key is later read again as of the server's last timestamp, and that read must not
     * return an older value than the lock did.
     */
    if (asked_count > 0 && cache_covers(asked->key)) flags |= FLAG_WITH_HEAD;
    if (asked_count > 0 && !gateway_lock_some(asked, asked_count, mode, flags, free_count)) return false;
    if (asked_count > 0) catalog_version_expire();
    transaction.lock_calls++;
    transaction.last_read = moments_last_seen();
    for (int i = 0; i < asked_count; i++) {
        Bytes value = asked[i].value;
        if (!(flags & (value.length > 0 ? FLAG_IF_ABSENT : FLAG_IF_PRESENT)))
            buffer_grant(asked[i].key, mode, transaction.lock_calls, value);
        else if (is_serializable(asked[i].key)) read_set_add_key(asked[i].key);
        pairs[positions[i]].value = value;
    }
    return true;
}

bool transaction_lock_stored(Pair *pairs, int count, LockTupleMode mode, int flags) {
    return lock_stored(pairs, count, mode, flags, 0);
}

bool transaction_lock_first_free(Pair *pairs, int count, LockTupleMode mode, int free_count) {
    return lock_stored(pairs, count, mode, FLAG_FIRST_FREE | FLAG_NO_WAIT | FLAG_IF_PRESENT, free_count);
}

static void give_back_of_call(Pair *pairs, int count, uint32 call) {
    int taken = 0;
    for (int i = 0; i < count; i++) {
        BufferItem *item = buffer_find(pairs[i].key);
        if (!item || !item->grant || item->grant->call != call) continue;
        buffer_revoke(item);
        pairs[taken++] = pairs[i];
    }
    if (taken > 0) gateway_give_back(pairs, taken);
}

void transaction_give_back(Pair *pairs, int count) { give_back_of_call(pairs, count, transaction.lock_calls); }

void transaction_give_back_earlier(Pair *pairs, int count) {
    give_back_of_call(pairs, count, transaction.lock_calls - 1);
}

bool transaction_lock_rows(Row *rows, int count, LockTupleMode mode, int flags) {
    Row *read = memcpy(palloc_array(Row, count), rows, count * sizeof(Row));
    if (!transaction_lock_stored(rows, count, mode, flags | FLAG_IF_PRESENT)) return false;
    int gone = 0;
    for (int i = 0; i < count; i++) {
        if (!row_lives_in(read[i], rows[i].value)) read[gone++] = read[i];
    }
    transaction_give_back(read, gone);
    return true;
}

Bytes transaction_lock(Bytes key, LockTupleMode mode, int flags) {
    if (space_is_private(buffer_space(key))) return transaction_get_one(view_newest(), key);
    Pair pair = {.key = key};
    transaction_lock_stored(&pair, 1, mode, flags);
    Write *write = item_write_seen(buffer_find(key), InvalidCommandId);
    return readable(write ? write->value : pair.value);
}

void transaction_put(Bytes key, Bytes value) { buffer_put(key, value, FirstCommandId); }

static bool is_dropped(Bytes prefix) {
    foreach_ptr(Drop, drop, transaction.drops) {
        int length = drop->prefix.length;
        if (length <= prefix.length && memcmp(drop->prefix.data, prefix.data, length) == 0) return true;
    }
    return false;
}

void transaction_drop_space(Bytes prefix) {
    if (prefix.length != SPACE_BYTES && prefix.length != sizeof(Oid))
        elog(ERROR, "cannot drop keys that are neither a relation nor a database");
    if (is_dropped(prefix)) return;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    Drop *drop = palloc_object(Drop);
    *drop = (Drop){bytes_copy(TopTransactionContext, prefix), GetCurrentSubTransactionId()};
    transaction.drops = lappend(transaction.drops, drop);
    transaction.drops_database |= prefix.length < SPACE_BYTES;
    MemoryContextSwitchTo(caller);
}

void transaction_changes_catalog(void) { transaction.changes_catalog = true; }

void transaction_changes_definitions(void) { transaction.changes_definitions = true; }

/* Lists the fates for the commit: the key prefixes of the storage that the transaction has created, and then of what it
 * has dropped. Returns their count. Storage that it has both created and dropped is in neither list, since no other
 * transaction has seen it. Buffered writes to dropped storage are discarded.
 */
static int list_fates(Pair *fates) {
    int count = 0;
    foreach_ptr(Space, space, buffer_spaces()) {
        if (is_dropped(space_prefix(space))) buffer_clear(space);
        else if (space_is_private(space)) fates[count++] = (Pair){space_prefix(space), FATE_MADE};
        if (space_is_private(space)) buffer_check_number(space);
    }
    foreach_ptr(Drop, drop, transaction.drops) {
        if (!space_is_private(buffer_space(drop->prefix))) fates[count++] = (Pair){drop->prefix, FATE_DROPPED};
    }
    return count;
}

static int count_writes(void) {
    int count = 0;
    foreach_ptr(Space, space, buffer_spaces()) count += space->is_flushed ? 0 : space->write_count;
    return count;
}

static int list_writes(Pair *writes) {
    int count = 0;
    foreach_ptr(Space, space, buffer_spaces()) {
        if (space->is_flushed) continue;
        TreePlace gap = buffer_start(space);
        for (BufferItem *item; (item = buffer_step(&gap, false));) {
            if (!item->write || (item->write->value.length == 0 && !space_may_store(space, item->key))) continue;
            writes[count++] = item_pair(item, item->write);
        }
    }
    return count;
}

static bool has_flushed_space(void) {
    foreach_ptr(Space, space, buffer_spaces()) {
        if (space->is_flushed) return true;
    }
    return false;
}

void transaction_flush(void) {
    foreach_ptr(Space, space, buffer_spaces()) {
        if (cache_covers(space_prefix(space)) && is_dropped(space_prefix(space))) buffer_clear(space);
    }
    flushes_before_commit();
}

void transaction_check_reads(void) {
    /* A serializable transaction that writes nothing needs no validation of its reads. So run the early check only if
     * some table or index has writes, and then only once.
     */
    foreach_ptr(Space, space, buffer_spaces()) {
        if (space->write_count == 0 && !space->is_flushed) continue;
        read_set_check_early(&transaction.moment);
        return;
    }
}

void transaction_commit(void) {
    Assert(!IsSubTransaction());
    if (!buffer_spaces() && !transaction.drops && !gateway_has_locks(CONNECTION_MAIN) && !catalog_log_is_required())
        return;
    if (transaction.has_rolled_back) read_set_lock_relations(is_dropped);
    Pair *fates = palloc_array(Pair, list_length(buffer_spaces()) + list_length(transaction.drops));
    int fate_count = list_fates(fates);
    for (int i = 0; i < fate_count && bytes_equal(fates[i].value, FATE_MADE); i++)
        buffer_place(buffer_space(fates[i].key), NO_BYTES);
    foreach_ptr(Space, space, buffer_spaces()) {
        buffer_await_place(space);
        /* Storage that this transaction has created is invisible to others, so its writes can be bulk-loaded ahead,
         * without locks or intents. That is cheaper than carrying them in the commit. Do it if the commit is large, or
         * loading has already begun.
         */
        bool is_large = buffer_written_bytes() > LARGE_COMMIT_BYTES || buffer_is_full();
        if (space_is_private(space) && (space->last_loaded.data || is_large)) buffer_load(space);
    }
    gateway_await_load();
    bool has_barrier = transaction.changes_definitions && ddl_barrier_raise();
    if (has_barrier) catalog_log_note(NOTE_BARRIER, (Bytes){"", 0}, NO_BYTES);
    Pair *writes = palloc_array(Pair, count_writes());
    int write_count = list_writes(writes);
    uint64 entry = catalog_log_add(fate_count, &writes, &write_count);
    transaction.changes_catalog |= entry > 0;
    /* At SERIALIZABLE only a transaction that writes has its reads validated. The keys that end its global xid and
     * record its commit timestamp are bookkeeping, so they don't count as writes here.
     */
    int id_key_count = (global_xid_if_assigned() ? 1 : 0) + commit_timestamps_key_count();
    if (IsolationIsSerializable() && (has_flushed_space() || write_count > id_key_count)) {
        moment_resolve(&transaction.moment);
        read_set_send(transaction.moment);
    }
    Moment time = commit_in_store(fates, fate_count, writes, write_count);
    lock_broadcasts_await_entry(entry);
    foreach_ptr(Space, space, buffer_spaces()) {
        if (space_is_private(space))
            rewrites_note(space_prefix(space), space->past, (Bytes){space->source, SPACE_BYTES}, time);
    }
    if (transaction.changes_definitions) catalog_version_note_commit(time, has_barrier);
}

void transaction_roll_back(SubTransactionId first) {
    while (transaction.drops && ((Drop *)llast(transaction.drops))->subtransaction >= first)
        transaction.drops = list_delete_last(transaction.drops);
    transaction.has_rolled_back = true;
    catalog_version_expire();
    buffer_roll_back(first);
    gateway_unlock(CONNECTION_MAIN, first);
    gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
}

void transaction_end(bool is_committed) {
    bool is_in_store = commit_end(is_committed);
    /* Past its checks, DROP DATABASE takes an id, and marks this server's copy as invalid, which no abort undoes. The other
     * servers go on to use their copies.
     */
    bool has_spoiled = transaction.drops_database && TransactionIdIsValid(GetTopTransactionIdIfAny());
    if (!is_committed && ((is_in_store && transaction.changes_catalog) || has_spoiled)) {
        ereport(LOG, errmsg("the server ends, because its catalog differs from what OuroDB has committed"));
        /* Exit code 2 makes the postmaster treat this as a crash, and end all other backends too, so that none goes on
         * with the wrong catalog.
         */
        _exit(2);
    }
    gateway_unlock(CONNECTION_MAIN, InvalidSubTransactionId);
    if (!is_committed) gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
    gateway_unlock(CONNECTION_REPAIRS, InvalidSubTransactionId);
    global_xid_end(is_in_store);
    as_of_end();
    flushes_end();
    buffer_end();
    catalog_log_end();
    catalog_version_expire();
    read_set_end();
    memset(&transaction, 0, sizeof transaction);
}
