/* Opens the connections, and prepares them for each request. */

#include "connections.h"

#include <unistd.h>

#include "activity.h"
#include "servers.h"
#include "sockets.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/guc.h"
#include "utils/memutils.h"

static char *socket_path;
static char *seat;
static bool has_left_extra;
Line gateway_lines[CONNECTION_SERVERS + 1];
uint32 other_request_count;

/* The last LOAD, until it is known to have succeeded or a rollback has dropped its space. */
static struct {
    SubTransactionId subtransaction;
    uint32 number;
    Answer answer;
} load;

void connections_init(void) {
    DefineCustomStringVariable("ourodb.socket", "The socket through which this server reaches its node.", NULL,
                               &socket_path, "", PGC_POSTMASTER, GUC_SUPERUSER_ONLY, NULL, NULL, NULL);
    DefineCustomStringVariable("ourodb.seat", "A number that rises with each new server of the cluster.", NULL, &seat,
                               "0", PGC_POSTMASTER, 0, NULL, NULL, NULL);
}

bool gateway_is_configured(void) { return socket_path[0] != '\0'; }

/* Raises a failure each time, since an inner savepoint may swallow it. */
void gateway_await_load(void) {
    if (load.subtransaction == InvalidSubTransactionId) return;
    Line *line = &gateway_lines[CONNECTION_MAIN];
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    activity_wait(WAIT_LOAD);
    while (!load.answer.cells.data || load.answer.number != load.number) load.answer = line_receive(line);
    activity_end_wait();
    MemoryContextSwitchTo(caller);
    pfree(answer_accepted(load.answer).cells.data);
    memset(&load, 0, sizeof load);
}

Line *connection_open(Connection connection) {
    Line *line = &gateway_lines[connection];
    if (line->is_open) return line;
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    initStringInfoExt(&line->outbox, 3 * CHUNK_BYTES);
    initStringInfo(&line->inbox);
    MemoryContextSwitchTo(caller);
    bool may_be_extra = connection == CONNECTION_MAIN && !has_left_extra;
    line->socket = may_be_extra ? sockets_connect_extra(socket_path) : PGINVALID_SOCKET;
    line->is_extra = line->socket != PGINVALID_SOCKET;
    if (!line->is_extra) line->socket = sockets_connect(socket_path);
    line->is_open = true;
    line->is_main = connection == CONNECTION_MAIN;
    /* The gateway refuses by closing, so an answer would only wake the backend. */
    Request hello = {.verb = VERB_HELLO, .flags = FLAG_NO_WAIT, .process = MyProcPid, .seat = gateway_seat()};
    line_add_head(line, hello);
    return line;
}

void connection_leave_extra(void) {
    Line *line = &gateway_lines[CONNECTION_MAIN];
    Assert(line->is_extra && line->savepoint == InvalidSubTransactionId);
    closesocket(line->socket);
    ReleaseExternalFD();
    pfree(line->outbox.data);
    pfree(line->inbox.data);
    memset(line, 0, sizeof *line);
    has_left_extra = true;
}

/* The server's last moment and DDL may have come through another gateway, so this one is told whenever they have moved.
 */
static void name_last_timestamp(Line *line) {
    OracleTime timestamp = line->is_extra ? servers_last_timestamp() : (OracleTime){0};
    uint64 head = Max(servers_head(), servers_adopted());
    if (timestamp.moment == line->named_moment && head == line->named_head) return;
    uint64 cell[] = {pg_hton64(head), pg_hton64(timestamp.era)};
    Request request = {.verb = VERB_HEARD, .moment = timestamp.moment};
    line_add_request(line, request, &(Pair){.key = {(char *)cell, sizeof cell}}, 1);
    line->named_moment = timestamp.moment;
    line->named_head = head;
    line->named_count++;
}

Line *connection_line(Connection connection) {
    if (connection == CONNECTION_MAIN) gateway_await_load();
    Line *line = connection_open(connection);
    if (connection != CONNECTION_SERVERS) name_last_timestamp(line);
    return line;
}

uint64 gateway_seat(void) { return strtou64(seat, NULL, 10); }

uint32 gateway_request_count(void) {
    return gateway_lines[CONNECTION_MAIN].number - gateway_lines[CONNECTION_MAIN].named_count + other_request_count;
}

void connection_note_load(void) {
    load.subtransaction = GetCurrentSubTransactionId();
    load.number = gateway_lines[CONNECTION_MAIN].number;
}

void connection_forget_load(SubTransactionId first) {
    if (load.subtransaction >= first) memset(&load, 0, sizeof load);
}
