/* Sends a slot's transactions to its client, and stores what that confirms. */

#include "streaming.h"

#include "../base/workers.h"
#include "../format/rows.h"
#include "plugins.h"
#include "reader.h"

#include "access/xact.h"
#include "libpq/libpq.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "replication/logicalproto.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"

/* A turn costs a request for each server, so even a busy reader lets some commits gather. */
enum { PAUSE_MS_MIN = 25, PAUSE_MS_MAX = 200, KEEPALIVE_MS = 500, CONFIRM_MS_MIN = 500, CONFIRM_MS_MAX = 10 * 1000 };

typedef struct {
    StartReplicationCmd *command;
    XLogRecPtr sent; /* The client has got all transactions before it. */
    XLogRecPtr last_commit;
    XLogRecPtr restart;
    XLogRecPtr flushed;
    XLogRecPtr confirmed;
    TimestampTz looked_at;
    TimestampTz heard_at;
    TimestampTz told_at;
    TimestampTz confirmed_at;
    int64 unflushed_bytes;
    bool is_of_pgoutput;
    bool is_in_transaction;
    bool is_done;
} Stream;

static bool has_passed(TimestampTz since, int ms) {
    TimestampTz now = GetCurrentTimestamp();
    return now < since || TimestampDifferenceExceeds(since, now, ms);
}

pg_noreturn static void leave(void) {
    whereToSendOutput = DestNone;
    proc_exit(0);
}

StringInfo streaming_read_message(int type) {
    StringInfo message = makeStringInfo();
    if (type == EOF || type == PqMsg_Terminate || pq_getmessage(message, PQ_LARGE_MESSAGE_LIMIT)) leave();
    return message;
}

bool streaming_wait(int timeout_ms) {
    int events = WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH | WL_SOCKET_READABLE;
    if (pq_is_send_pending()) events |= WL_SOCKET_WRITEABLE;
    events = WaitLatchOrSocket(MyLatch, events, MyProcPort->sock, timeout_ms, WAIT_EVENT_WAL_SENDER_MAIN);
    ResetLatch(MyLatch);
    worker_follow_settings();
    return events & WL_SOCKET_READABLE;
}

/* A client that doesn't read must not keep this process from its signals and its slot. */
static void put(Stream *stream, StringInfo message) {
    pq_putmessage_noblock(PqMsg_CopyData, message->data, message->len);
    stream->unflushed_bytes += message->len;
    pfree(message->data);
}

static void send_keepalive(Stream *stream) {
    StringInfoData message;
    pq_beginmessage(&message, PqMsg_CopyData);
    pq_sendbyte(&message, 'k');
    /* pgjdbc confirms this LSN by itself if its last message had a lower one than its user has confirmed. */
    pq_sendint64(&message, stream->is_in_transaction ? InvalidXLogRecPtr : stream->sent | 1);
    pq_sendint64(&message, stream->told_at = GetCurrentTimestamp());
    pq_sendbyte(&message, wal_sender_timeout > 0 && has_passed(stream->heard_at, wal_sender_timeout / 2));
    put(stream, &message);
    pq_flush_if_writable();
}

/* Handles a client's status update, which pg_stat_replication shows. */
static void take_status(Stream *stream, StringInfo status) {
    XLogRecPtr written = pq_getmsgint64(status), flushed = pq_getmsgint64(status), applied = pq_getmsgint64(status);
    TimestampTz time = pq_getmsgint64(status);
    stream->flushed = Max(stream->flushed, Min(flushed, stream->sent));
    /* Only the end of a transaction is even. */
    if (flushed >= stream->last_commit || flushed % 2 == 0)
        stream->restart = lsn_of_commit(time_before(Min(flushed, stream->last_commit)));
    if (pq_getmsgbyte(status)) stream->told_at = 0;
    SpinLockAcquire(&MyWalSnd->mutex);
    MyWalSnd->sentPtr = stream->sent;
    MyWalSnd->write = written;
    MyWalSnd->flush = flushed;
    MyWalSnd->apply = applied;
    MyWalSnd->replyTime = time;
    SpinLockRelease(&MyWalSnd->mutex);
}

static void confirm(Stream *stream) {
    slot_confirm(stream->command->slotname, stream->confirmed = stream->flushed, stream->restart);
    stream->confirmed_at = GetCurrentTimestamp();
}

static void read_replies(Stream *stream) {
    while (!stream->is_done) {
        unsigned char type;
        pq_startmsgread();
        int found = pq_getbyte_if_available(&type);
        if (found <= 0 || type == PqMsg_Terminate) {
            pq_endmsgread();
            if (found == 0) return;
            confirm(stream);
            leave();
        }
        StringInfo message = streaming_read_message(type);
        stream->heard_at = GetCurrentTimestamp();
        if (type == PqMsg_CopyDone) stream->is_done = true;
        else if (type != PqMsg_CopyData)
            ereport(FATAL, errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("invalid standby message type \"%c\"", type));
        else if (pq_getmsgbyte(message) == 'r') take_status(stream, message);
    }
}

static void attend(Stream *stream) {
    CHECK_FOR_INTERRUPTS();
    if (!has_passed(stream->looked_at, PAUSE_MS_MIN)) return;
    /* A client that was asked nothing while the cluster stalled owes no answer. */
    if (has_passed(stream->looked_at, CONFIRM_MS_MAX)) stream->heard_at = GetCurrentTimestamp();
    stream->looked_at = GetCurrentTimestamp();
    read_replies(stream);
    if (stream->is_done) return;
    if (wal_sender_timeout > 0 && has_passed(stream->heard_at, wal_sender_timeout)) {
        ereport(COMMERROR, errmsg("terminating walsender process due to replication timeout"));
        leave();
    }
    if (has_passed(stream->told_at, KEEPALIVE_MS)) send_keepalive(stream);
    if (has_passed(stream->confirmed_at, stream->flushed > stream->confirmed ? CONFIRM_MS_MIN : CONFIRM_MS_MAX))
        confirm(stream);
}

static void flush(Stream *stream) {
    stream->unflushed_bytes = 0;
    while (!stream->is_done && pq_flush_if_writable() == 0 && pq_is_send_pending()) {
        scratch_begin();
        if (streaming_wait(PAUSE_MS_MAX)) read_replies(stream);
        attend(stream);
        scratch_end();
    }
}

static void send_data(void *state, XLogRecPtr lsn, TransactionId xid, Bytes data) {
    Stream *stream = state;
    attend(stream);
    if (!data.data || stream->is_done) return;
    bool is_description = *data.data == LOGICAL_REP_MSG_RELATION || *data.data == LOGICAL_REP_MSG_TYPE;
    if (stream->is_of_pgoutput && is_description) lsn = InvalidXLogRecPtr;
    StringInfoData message;
    pq_beginmessage(&message, PqMsg_CopyData);
    pq_sendbyte(&message, 'w');
    pq_sendint64(&message, lsn);
    pq_sendint64(&message, lsn);
    pq_sendint64(&message, GetCurrentTimestamp());
    pq_sendbytes(&message, data.data, data.length);
    put(stream, &message);
    stream->is_in_transaction = true;
    bool is_commit =
        stream->is_of_pgoutput ? *data.data == LOGICAL_REP_MSG_COMMIT : lsn == lsn_behind(time_before(lsn));
    if (is_commit) stream->last_commit = lsn;
    if (stream->unflushed_bytes > CHUNK_BYTES) flush(stream);
}

/* Sends the new commits, and returns whether there were any. */
static bool take_turn(Stream *stream, FeedReader *reader, PluginOutput output) {
    bool has_commits = false;
    reader_aim(reader, moment_durable());
    for (List *records; !stream->is_done; MemoryContextReset(CurrentMemoryContext)) {
        if ((records = reader_next(reader))) plugin_send(output, records);
        stream->is_in_transaction = false;
        stream->sent = lsn_behind(reader->position);
        attend(stream);
        if (!records) break;
        has_commits = true;
    }
    flush(stream);
    return has_commits;
}

static void pause_for(Stream *stream, int ms) {
    for (TimestampTz since = GetCurrentTimestamp(); !stream->is_done && !has_passed(since, ms) && streaming_wait(ms);)
        read_replies(stream);
}

static XLogRecPtr stream_slot(const Slot *slot, void *command) {
    TimestampTz now = GetCurrentTimestamp();
    Stream stream = {command, .flushed = slot->confirmed, .confirmed = slot->confirmed, .confirmed_at = now};
    stream.sent = Max(slot->confirmed, stream.command->startpoint);
    if (stream.sent > lsn_behind(moment_durable()))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("requested starting point %X/%X is ahead of this cluster", LSN_FORMAT_ARGS(stream.sent)));
    MemoryContext memory = CurrentMemoryContext;
    StartTransactionCommand();
    MemoryContextSwitchTo(memory);
    stream.is_of_pgoutput = slot->plugin == PLUGIN_PGOUTPUT;
    PluginOutput output = plugin_open(slot->plugin, stream.command->options, send_data, &stream);
    CommitTransactionCommand();
    MemoryContextSwitchTo(memory);
    FeedReader *reader = reader_open(NameStr(slot->name), time_before(stream.sent));
    pq_putmessage(PqMsg_CopyBothResponse, "\0\0", 3);
    WalSndSetState(WALSNDSTATE_STREAMING);
    scratch_begin();
    for (int pause_ms = PAUSE_MS_MIN; !stream.is_done; MemoryContextReset(CurrentMemoryContext)) {
        pause_ms = take_turn(&stream, reader, output) ? PAUSE_MS_MIN : Min(2 * pause_ms, PAUSE_MS_MAX);
        pause_for(&stream, pause_ms);
    }
    scratch_end();
    confirm(&stream);
    return InvalidXLogRecPtr;
}

void streaming_run(StartReplicationCmd *command) {
    slot_use(command->slotname, stream_slot, command);
    WalSndSetState(WALSNDSTATE_STARTUP);
    pq_putemptymessage(PqMsg_CopyDone);
    EndReplicationCommand("COPY 0");
}
