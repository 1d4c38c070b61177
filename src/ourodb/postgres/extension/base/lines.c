/* Sends requests and receives answers. A request is sent whole, and only the wait for its answer can be interrupted. */

#include "lines.h"

#include <poll.h>
#include <sys/socket.h>

#include "activity.h"
#include "errors.h"
#include "termination.h"

#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/pmsignal.h"
#include "utils/wait_event.h"

#define UNSERIALIZABLE_HINT                                                                                            \
    "The transaction might succeed if retried. If it keeps failing, use REPEATABLE READ, or first LOCK the tables that it reads IN SHARE MODE."

enum { SQLSTATE_BYTES = 5 };

/* A node that dies gives no reason. */
static int detail_of_loss(Bytes reason) {
    if (reason.length == 0) return 0;
    return errdetail("The node has stopped serving PostgreSQL: %.*s.", reason.length, reason.data);
}

pg_noreturn static void report_loss(Line *line, Bytes reason) {
    line->is_broken = true;
    if (line->is_committing)
        ereport(FATAL, errcode(ERRCODE_TRANSACTION_RESOLUTION_UNKNOWN),
                errmsg("the server lost its OuroDB node during the commit"), detail_of_loss(reason),
                errhint("Connect again, and look whether the transaction was committed."));
    ereport(FATAL, errcode(ERRCODE_CONNECTION_FAILURE), errmsg("the server lost its OuroDB node"),
            detail_of_loss(reason), errhint("Connect again. The open transaction was not committed."));
}

void line_flush(Line *line) {
    Assert(line->outbox.maxlen == 3 * CHUNK_BYTES);
    for (int sent = 0; sent < line->outbox.len && !line->is_broken;) {
        ssize_t count = send(line->socket, line->outbox.data + sent, line->outbox.len - sent, 0);
        if (count >= 0) sent += count;
        else if (errno != EINTR) line->is_broken = true;
    }
    resetStringInfo(&line->outbox);
}

void line_add_head(Line *line, Request request) {
    Assert(line->is_open);
    pq_sendint32(&line->outbox, REQUEST_HEAD_BYTES + request.cell_bytes);
    pq_sendint32(&line->outbox, ++line->number);
    pq_sendint8(&line->outbox, line->verb = request.verb);
    pq_sendint8(&line->outbox, request.mode);
    pq_sendint16(&line->outbox, request.flags);
    pq_sendint32(&line->outbox, request.count);
    pq_sendint64(&line->outbox, request.moment);
}

/* The outbox never grows, so no lack of memory can cut a request short. */
void line_add_cell(Line *line, Bytes cell) {
    Assert(cell.length >= 0);
    Assert(cell.data || cell.length == 0);
    pq_sendint32(&line->outbox, cell.data ? cell.length : -1);
    for (int at = 0; at <= cell.length; at += CHUNK_BYTES) {
        if (line->outbox.len >= CHUNK_BYTES) line_flush(line);
        if (cell.data) pq_sendbytes(&line->outbox, cell.data + at, Min(cell.length - at, CHUNK_BYTES));
    }
}

Size size_of_pairs(const Pair *pairs, int count) {
    Size size = 0;
    for (int i = 0; i < count; i++) size += 2 * sizeof(int32) + pairs[i].key.length + pairs[i].value.length;
    return size;
}

void line_add_pairs(Line *line, const Pair *pairs, int count) {
    for (int i = 0; i < count; i++) {
        line_add_cell(line, pairs[i].key);
        line_add_cell(line, pairs[i].value);
    }
}

void line_add_request(Line *line, Request request, const Pair *pairs, int count) {
    for (int i = 0; i < count; i++) request.cell_bytes += sizeof(int32) + pairs[i].key.length;
    line_add_head(line, request);
    for (int i = 0; i < count; i++) line_add_cell(line, pairs[i].key);
}

/* Asks the gateway to abort, before the client is told. The commit's answer is still awaited under its number. */
static void give_up_commit(Line *line) {
    Assert(line->is_committing && InterruptHoldoffCount > 0);
    line->number--;
    line_add_head(line, (Request){.verb = VERB_UNLOCK, .flags = FLAG_GIVE_UP});
    line_flush(line);
    termination_tell_client(line->is_main);
}

/* Returns how many bytes came. It sleeps in poll(), since Linux also wakes a recv() when the gateway reads a request.
 */
static int read_some(Line *line, char *into, int room, int timeout_ms) {
    if (line->is_broken) report_loss(line, NO_BYTES);
    pgstat_report_wait_start(activity_wait_event());
    poll(&(struct pollfd){.fd = line->socket, .events = POLLIN}, 1, timeout_ms);
    pgstat_report_wait_end();
    ssize_t count = recv(line->socket, into, room, MSG_DONTWAIT);
    if (count > 0) return count;
    if (count == 0 || (errno != EINTR && errno != EAGAIN)) report_loss(line, NO_BYTES);
    if (IsUnderPostmaster && !PostmasterIsAlive()) report_loss(line, NO_BYTES);
    if (line->is_committing && termination_is_due()) give_up_commit(line);
    CHECK_FOR_INTERRUPTS();
    return 0;
}

bool line_fill_inbox(Line *line, int timeout_ms) {
    StringInfo inbox = &line->inbox;
    enlargeStringInfo(inbox, CHUNK_BYTES);
    int room = line->owed_bytes > 0 ? Min(line->owed_bytes, CHUNK_BYTES) : CHUNK_BYTES;
    int count = read_some(line, inbox->data + inbox->len, room, timeout_ms);
    if (line->owed_bytes > 0) line->owed_bytes -= count;
    else inbox->len += count;
    return count > 0;
}

uint32 line_trip_count;

Answer line_receive(Line *line) {
    StringInfo inbox = &line->inbox;
    while (inbox->len < ANSWER_HEAD_BYTES) line_fill_inbox(line, LINE_POLL_MS);
    int size = pg_ntoh32(*(uint32 *)inbox->data);
    Assert(size >= ANSWER_HEAD_BYTES);
    /* Nobody misses the answer to an interrupted scan, so a long one needs no copy. */
    while (inbox->len < size && line->verb != VERB_SCAN) line_fill_inbox(line, LINE_POLL_MS);
    int at_hand = Min(size, inbox->len);
    Answer answer;
    initReadOnlyStringInfo(&answer.cells, memcpy(palloc(size), inbox->data, at_hand), size);
    inbox->len -= at_hand;
    memmove(inbox->data, inbox->data + at_hand, inbox->len);
    for (line->owed_bytes = size - at_hand; line->owed_bytes > 0;)
        line->owed_bytes -=
            read_some(line, answer.cells.data + size - line->owed_bytes, line->owed_bytes, LINE_POLL_MS);
    answer.cells.cursor = sizeof(uint32);
    answer.number = pq_getmsgint(&answer.cells, 4);
    answer.status = pq_getmsgbyte(&answer.cells);
    line_trip_count += pq_getmsgbyte(&answer.cells);
    answer.flags = pq_getmsgint(&answer.cells, 2);
    answer.moment = pq_getmsgint64(&answer.cells);
    if (answer.status == ANSWER_ENDED) report_loss(line, take_cell(&answer));
    return answer;
}

static int error_code_of(Status status) {
    switch (status) {
    case ANSWER_ABORTED:
    case ANSWER_UNSERIALIZABLE: return ERRCODE_T_R_SERIALIZATION_FAILURE;
    case ANSWER_HISTORY_GONE: return ERRCODE_SNAPSHOT_TOO_OLD;
    case ANSWER_TOO_LARGE: return ERRCODE_PROGRAM_LIMIT_EXCEEDED;
    case ANSWER_DEADLOCK: return ERRCODE_T_R_DEADLOCK_DETECTED;
    case ANSWER_INVALID: return ERRCODE_INVALID_PARAMETER_VALUE;
    case ANSWER_READ_ONLY: return ERRCODE_READ_ONLY_SQL_TRANSACTION;
    case ANSWER_DISK_FULL: return ERRCODE_DISK_FULL;
    default: return ERRCODE_SYSTEM_ERROR;
    }
}

static Wait wait_of(Verb verb) {
    switch (verb) {
    case VERB_LOCK: return WAIT_LOCK;
    case VERB_READ_SET:
    case VERB_COMMIT: return WAIT_COMMIT;
    case VERB_FLUSH: return WAIT_LOAD;
    default: return WAIT_READ;
    }
}

Answer line_await(Line *line) {
    activity_wait(wait_of(line->verb));
    line_flush(line);
    Answer answer = line_receive(line);
    while (answer.number != line->number) answer = line_receive(line);
    if (answer.status == ANSWER_WAITING) activity_wait(WAIT_TRANSACTION);
    else activity_end_wait();
    return answer;
}

Answer answer_accepted(Answer answer) {
    if (answer.status < ANSWER_ABORTED) return answer;
    Bytes message = take_cell(&answer);
    Bytes detail = has_cells(&answer) ? take_cell(&answer) : NO_BYTES;
    if (answer.status == ANSWER_STOPPING)
        ereport(FATAL, errcode(ERRCODE_ADMIN_SHUTDOWN), errmsg("%.*s", message.length, message.data),
                errhint("Connect again. The open transaction was not committed."));
    int code = error_code_of(answer.status);
    if (answer.status == ANSWER_RELAYED && message.length > SQLSTATE_BYTES) {
        code = MAKE_SQLSTATE(message.data[0], message.data[1], message.data[2], message.data[3], message.data[4]);
        message = bytes_from(message, SQLSTATE_BYTES);
    }
    ereport(ERROR, errcode(code), errmsg("%.*s", message.length, message.data),
            detail.length > 0 ? errdetail("%.*s", detail.length, detail.data) : 0,
            answer.status == ANSWER_UNSERIALIZABLE ? errhint(UNSERIALIZABLE_HINT) : 0);
}
