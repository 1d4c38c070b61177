/* Sends calls, and takes their replies. */

#include "gateway_calls.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "servers.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

static void send_cells(Line *line, Request request, const Bytes *cells, int count) {
    for (int i = 0; i < count; i++) request.cell_bytes += sizeof(int32) + cells[i].length;
    line_add_head(line, request);
    for (int i = 0; i < count; i++) line_add_cell(line, cells[i]);
    line_flush(line);
}

void gateway_call(Request request, const Bytes *cells, int count) {
    send_cells(connection_line(CONNECTION_SERVERS), request, cells, count);
}

static Reply reply_of(Answer answer) {
    Reply reply = {answer.status, answer.flags, {answer.moment}, NULL, 0};
    for (Answer counted = answer; has_cells(&counted); take_cell(&counted)) reply.count++;
    reply.cells = palloc_array(Bytes, reply.count);
    for (int i = 0; i < reply.count; i++) reply.cells[i] = take_cell(&answer);
    return reply;
}

Reply gateway_shards(int task, const Bytes *cells, int count) {
    Line *line = connection_line(CONNECTION_MAIN);
    send_cells(line, (Request){.verb = VERB_SHARDS, .mode = task}, cells, count);
    return reply_of(answer_accepted(line_await(line)));
}

bool gateway_take_reply(long timeout_ms, Reply *reply) {
    return gateway_await_reply(timeout_ms, PG_WAIT_EXTENSION, reply);
}

bool gateway_await_reply(long timeout_ms, uint32 wait_event, Reply *reply) {
    Line *line = &gateway_lines[CONNECTION_SERVERS];
    if (line->inbox.len == 0 && timeout_ms > 0) {
        int events = WL_LATCH_SET | WL_SOCKET_READABLE | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH;
        WaitLatchOrSocket(MyLatch, events, line->socket, timeout_ms, wait_event);
        ResetLatch(MyLatch);
    }
    while (line->inbox.len > 0 || line_fill_inbox(line, 0)) {
        Answer answer = line_receive(line);
        if (answer.number != line->number) continue;
        *reply = reply_of(answer_accepted(answer));
        return true;
    }
    return false;
}

void gateway_pass_reply(void) {
    Line *line = &gateway_lines[CONNECTION_SERVERS];
    while (!line->is_broken && !ProcDiePending && !QueryCancelPending) {
        if (line->inbox.len == 0) {
            if (poll(&(struct pollfd){.fd = line->socket, .events = POLLIN}, 1, LINE_POLL_MS) <= 0) continue;
            if (recv(line->socket, &(char){0}, 1, MSG_PEEK | MSG_DONTWAIT) <= 0) return;
        }
        Answer answer = line_receive(line);
        pfree(answer.cells.data);
        if (answer.number == line->number) return;
    }
}

void gateway_signal_replies(void) {
    pgsocket socket = connection_line(CONNECTION_SERVERS)->socket;
    if (fcntl(socket, F_SETOWN, MyProcPid) < 0 || fcntl(socket, F_SETFL, O_ASYNC) < 0)
        elog(ERROR, "could not ask for signals from the gateway's socket: %m");
}

void gateway_end_server(void) {
    Line *line = &gateway_lines[CONNECTION_SERVERS];
    shutdown(line->socket, SHUT_WR);
    for (ssize_t count; (count = recv(line->socket, line->outbox.data, CHUNK_BYTES, 0)) != 0;) {
        if (count < 0 && errno != EINTR) break;
    }
    /* An extra gateway may take commits for a little longer, so the locks must stay. */
    _exit(2);
}

uint64 gateway_begin_xid(int flags) {
    Line *line = connection_line(CONNECTION_SIDE);
    line_add_head(line, (Request){.verb = VERB_BEGIN_XID, .flags = flags});
    other_request_count++;
    Answer answer = answer_accepted(line_await(line));
    servers_note_commit(answer.moment);
    return word_in(take_cell(&answer), 0);
}

/* The next request skips the answer. */
void gateway_end_xid(bool is_committed) {
    Line *line = &gateway_lines[CONNECTION_SIDE];
    if (!line->is_open) return;
    send_cells(line, (Request){.verb = VERB_END_XID, .flags = is_committed ? 0 : FLAG_GIVE_UP}, NULL, 0);
    TimestampTz sent = GetCurrentTimestamp();
    while (!is_committed && !proc_exit_inprogress && !ProcDiePending) {
        long left_ms = XID_ABORT_WAIT_MS - TimestampDifferenceMilliseconds(sent, GetCurrentTimestamp());
        if (left_ms <= 0 || poll(&(struct pollfd){.fd = line->socket, .events = POLLIN}, 1, left_ms) >= 0) return;
    }
}

void gateway_abort_xids(const Bytes *ids, int count) {
    Line *line = connection_line(CONNECTION_SIDE);
    send_cells(line, (Request){.verb = VERB_END_XID}, ids, count);
    answer_accepted(line_await(line));
}
