/* Sends locks and writes, and waits for the holders of rows. */

#include "gateway_writes.h"

#include <unistd.h>

#include "cache.h"
#include "servers.h"

#include "access/subtrans.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/timestamp.h"

StaticAssertDecl((int)LockTupleKeyShare == MODE_KEY_SHARE && (int)LockTupleShare == MODE_SHARE &&
                     (int)LockTupleNoKeyExclusive == MODE_NO_KEY_UPDATE && (int)LockTupleExclusive == MODE_UPDATE,
                 "requests carry PostgreSQL's numbers of the modes");

enum { LOCK_TIMEOUT_POLL_MS = 10 };
static uint64 wait_count;
static bool has_flushed_writes; /* In the transaction of the main connection. */

/* XactLockTableWait goes from a released savepoint straight to the whole transaction. It would sleep through a rollback
 * between the two, which hands this backend the row.
 */
static void wait_for_end(TransactionId holder) {
    for (; TransactionIdIsValid(holder); holder = SubTransGetParent(holder)) {
        LOCKTAG tag;
        SET_LOCKTAG_TRANSACTION(tag, holder);
        LockAcquire(&tag, ShareLock, false, false);
        LockRelease(&tag, ShareLock, false);
        if (!TransactionIdIsInProgress(holder)) return;
    }
}

void gateway_check_lock_timeout(TimestampTz since) {
    if (LockTimeout > 0 && TimestampDifferenceExceeds(since, GetCurrentTimestamp(), LockTimeout))
        ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("canceling statement due to lock timeout"));
}

/* Sleeps in PostgreSQL's lock manager, where its deadlock detector, lock_timeout and pg_locks see the wait. */
static void wait_for_holder(Line *line, TransactionId holder, TimestampTz since) {
    wait_count++;
    moments_before_lock_wait();
    /* A newer answer outdates the holder, and a wait for it could look like a deadlock. */
    if (line->inbox.len > 0 || line_fill_inbox(line, 0)) return;
    gateway_check_lock_timeout(since);
    if (TransactionIdIsNormal(holder) && !TransactionIdIsCurrentTransactionId(holder)) wait_for_end(holder);
    /* The next holder may come without a word, and PostgreSQL times no wait for another server. */
    while (!line_fill_inbox(line, LockTimeout > 0 ? LOCK_TIMEOUT_POLL_MS : LINE_POLL_MS))
        gateway_check_lock_timeout(since);
}

static bool lock_keys(Connection connection, Pair *pairs, int count, LockTupleMode mode, int flags, int free_count) {
    Assert(count > 0);
    Line *line = connection_line(connection);
    TransactionId holder_xid = connection == CONNECTION_MAIN ? GetCurrentTransactionId() : InvalidTransactionId;
    TimestampTz since = GetCurrentTimestamp();
    /* The gateway's savepoints only rise. A parent may use the number of its child: later savepoints are higher. */
    line->savepoint = Max(Max(line->savepoint, TopSubTransactionId), GetCurrentSubTransactionId());
    Request request = {
        .verb = VERB_LOCK, .mode = mode, .flags = flags, .savepoint = line->savepoint, .xid = holder_xid};
    request.xid |= (uint64)free_count << XID_BITS;
    line_add_request(line, request, pairs, count);
    Answer answer;
    while ((answer = answer_accepted(line_await(line))).status == ANSWER_WAITING)
        wait_for_holder(line, answer.holder_xid, since);
    Assert(answer.status == ANSWER_OK || flags & FLAG_NO_WAIT);
    if (answer.status == ANSWER_BUSY) return false;
    for (int i = 0; i < count; i++) pairs[i].value = take_cell(&answer);
    moments_note_lock(&answer);
    return true;
}

bool gateway_lock(Connection connection, Pair *pairs, int count, LockTupleMode mode, int flags) {
    return lock_keys(connection, pairs, count, mode, flags, 0);
}

bool gateway_lock_some(Pair *pairs, int count, LockTupleMode mode, int flags, int free_count) {
    return lock_keys(CONNECTION_MAIN, pairs, count, mode, flags, free_count);
}

uint64 gateway_wait_count(void) { return wait_count; }

void gateway_give_back(const Pair *pairs, int count) {
    Assert(count > 0 && gateway_has_locks(CONNECTION_MAIN));
    gateway_await_load();
    Line *line = &gateway_lines[CONNECTION_MAIN];
    line_add_request(line, (Request){.verb = VERB_UNLOCK}, pairs, count);
    line_flush(line);
}

bool gateway_has_locks(Connection connection) { return gateway_lines[connection].savepoint != InvalidSubTransactionId; }

void gateway_unlock(Connection connection, SubTransactionId first) {
    Line *line = &gateway_lines[connection];
    /* The backend gives up a commit whose outcome it hasn't heard. The store may still commit, and the cache would never
     * hear of that. The seat may go on even after a broken line, so end the server: the postmaster takes this exit code for
     * a crash.
     */
    if (line->is_committing) _exit(2);
    if (connection == CONNECTION_MAIN) connection_forget_load(first);
    if (connection == CONNECTION_MAIN && first == InvalidSubTransactionId) has_flushed_writes = false;
    if (!gateway_has_locks(connection) || line->savepoint < first) return;
    line_add_head(line, (Request){.verb = VERB_UNLOCK, .savepoint = first});
    line_flush(line);
    if (first == InvalidSubTransactionId) line->savepoint = InvalidSubTransactionId;
}

static void check_ascending(const Pair *writes, int count) {
    for (int i = 1; i < count; i++) {
        if (bytes_compare(writes[i - 1].key, writes[i].key) >= 0) elog(ERROR, "the keys to write are out of order");
    }
}

void gateway_load(const Pair *pairs, int count) {
    check_ascending(pairs, count);
    Line *line = connection_line(CONNECTION_MAIN);
    line->savepoint = Max(line->savepoint, TopSubTransactionId);
    line_add_head(line, (Request){.verb = VERB_LOAD, .cell_bytes = size_of_pairs(pairs, count)});
    line_add_pairs(line, pairs, count);
    line_flush(line);
    connection_note_load();
}

void gateway_flush(const Pair *writes, int count) {
    check_ascending(writes, count);
    Line *line = connection_line(CONNECTION_MAIN);
    line->savepoint = Max(line->savepoint, TopSubTransactionId);
    has_flushed_writes |= count > 0;
    line_add_head(line, (Request){.verb = VERB_FLUSH, .cell_bytes = size_of_pairs(writes, count)});
    line_add_pairs(line, writes, count);
    answer_accepted(line_await(line));
}

static Answer ask_about_flushes(void) {
    Line *line = connection_line(CONNECTION_MAIN);
    line_add_head(line, (Request){.verb = VERB_FLUSH, .flags = FLAG_NO_WAIT});
    return answer_accepted(line_await(line));
}

bool gateway_has_flushed(void) { return gateway_has_locks(CONNECTION_MAIN) && ask_about_flushes().moment != 0; }

void gateway_send_reads(Moment moment, const Span *spans, int count, int flags) {
    Line *line = connection_line(CONNECTION_MAIN);
    line->savepoint = Max(line->savepoint, TopSubTransactionId);
    Request request = {.verb = VERB_READ_SET, .flags = flags, .moment = moment};
    for (int i = 0; i < count; i++) request.cell_bytes += size_of_pairs(&(Pair){spans[i].first, spans[i].end}, 1);
    line_add_head(line, request);
    for (int i = 0; i < count; i++) line_add_pairs(line, &(Pair){spans[i].first, spans[i].end}, 1);
    if (flags & FLAG_EARLY) answer_accepted(line_await(line));
}

static void check_commit_bytes(Size bytes) {
    if (REQUEST_HEAD_BYTES + bytes > COMMIT_BYTES_MAX)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("the transaction writes more than OuroDB's limit of %d MiB", COMMIT_BYTES_MAX >> 20),
                errhint("Use several transactions."));
}

/* Returns the spans that a commit removes from this server's cache as a whole: the spaces that it makes or drops, and
 * the spans around its flushed writes. The gateway keeps the latter, since it sends them to the other servers too.
 */
static Span *list_whole_spans(Connection connection, const Pair *fates, int fate_count, int *count) {
    enum { SPAN_BYTES_MIN = 2 * (sizeof(int32) + 1) };
    Answer flushed = connection == CONNECTION_MAIN && has_flushed_writes ? ask_about_flushes() : (Answer){0};
    Span *spans = palloc_array(Span, fate_count + flushed.cells.len / SPAN_BYTES_MIN);
    for (*count = 0; *count < fate_count; ++*count) spans[*count] = span_under(fates[*count].key);
    while (has_cells(&flushed)) {
        Bytes first = take_cell(&flushed);
        spans[(*count)++] = span_copy(CurrentMemoryContext, (Span){first, take_cell(&flushed)});
    }
    return spans;
}

Moment gateway_commit(Connection connection, const Pair *fates, int fate_count, const Pair *writes, int write_count) {
    check_ascending(writes, write_count);
    int whole_count;
    Span *whole = list_whole_spans(connection, fates, fate_count, &whole_count);
    Line *line = connection_line(connection);
    Size size = size_of_pairs(fates, fate_count) + size_of_pairs(writes, write_count);
    check_commit_bytes(size);
    /* A client that has heard of its termination must find nothing committed. */
    CHECK_FOR_INTERRUPTS();
    /* The backend keeps its table locks until the outcome is final. If it exits instead, the gateway ends the seat. */
    bool exits_on_error = ExitOnAnyError;
    ExitOnAnyError = true;
    HOLD_INTERRUPTS();
    cache_begin_commit(whole, whole_count, writes, write_count);
    line->is_committing = true;
    line->savepoint = InvalidSubTransactionId;
    line_add_head(line, (Request){.verb = VERB_COMMIT, .fate_count = fate_count, .cell_bytes = size});
    line_add_pairs(line, fates, fate_count);
    line_add_pairs(line, writes, write_count);
    Answer answer = line_await(line);
    line->is_committing = false;
    observation_count++;
    if (answer.status == ANSWER_OK && whole_count + write_count > 0) servers_note_commit(answer.moment);
    cache_end_commit(answer.status == ANSWER_OK ? answer.moment : 0);
    RESUME_INTERRUPTS();
    ExitOnAnyError = exits_on_error;
    pfree(whole);
    return answer_accepted(answer).moment;
}
