/* Asks the running servers for their shares, and stores each share for the time after its server.
 *
 * A new server has a new data folder, so PostgreSQL's own files can't keep its counts. Without the stored shares each
 * restart would lower the sums, and monitors would compute negative rates. The keys are:
 *
 *   SHARES_KEY                                            how often shares were folded
 *   SHARES_KEY | u8 kind | u64 incarnation | seat | u32   a piece of a server's encoded rows
 *
 * The shares of ended servers are *folded* into one, whose incarnation and seat are 0.
 */

#include "stats_shares.h"

#include "../base/gateway.h"
#include "../base/process_ids.h"
#include "../base/servers.h"
#include "../base/status.h"
#include "stored_counters.h"

#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#define SHARES_KEY ((Bytes){"\0\0\0\0\0\0\0\1shares/", 15})

typedef struct {
    uint64 incarnation; /* A restored cluster numbers its seats anew. */
    uint64 seat;
    int piece_count;
    StringInfoData rows;
} StoredShare;

ShareMethods share_methods[SHARE_KINDS];

bool stats_shares_are_summed(void) { return !local_views && gateway_is_configured(); }

static Bytes prefix_of(ShareKind kind) { return bytes_join(SHARES_KEY, (Bytes){&(char){kind}, 1}); }

static Bytes piece_key(ShareKind kind, const StoredShare *share, int number) {
    StringInfo name = makeStringInfoExt(32);
    pq_sendint64(name, share->incarnation);
    pq_sendint64(name, share->seat);
    pq_sendint32(name, number);
    return bytes_join(prefix_of(kind), (Bytes){name->data, name->len});
}

static Bytes rows_of(const StoredShare *share) { return (Bytes){share->rows.data, share->rows.len}; }

static StoredShare *new_share(uint64 incarnation, uint64 seat) {
    StoredShare *share = palloc_object(StoredShare);
    *share = (StoredShare){incarnation, .seat = seat};
    initStringInfo(&share->rows);
    return share;
}

static List *add_piece(List *shares, Pair piece) {
    int at = SHARES_KEY.length + 1;
    bytes_require(piece.key, at + sizeof(uint64[2]), "key of statistics");
    uint64 incarnation = bytes_word(piece.key, at), seat = bytes_word(piece.key, at + sizeof incarnation);
    StoredShare *share = shares ? llast(shares) : NULL;
    if (!share || share->incarnation != incarnation || share->seat != seat)
        shares = lappend(shares, share = new_share(incarnation, seat));
    appendBinaryStringInfo(&share->rows, piece.value.data, piece.value.length);
    share->piece_count++;
    return shares;
}

static List *read_shares(ShareKind kind, Moment moment) {
    /* What a standby cluster has stored is from its primary's backup, and tells nothing of its own servers. */
    if (is_standby) return NIL;
    List *shares = NIL;
    for (Span rest = span_under(prefix_of(kind)); !span_is_empty(rest);) {
        Pair *pieces;
        int count = gateway_scan(CONNECTION_SIDE, &moment, &rest, false, SCAN_PAIRS_MAX, &pieces);
        for (int i = 0; i < count; i++) shares = add_piece(shares, pieces[i]);
    }
    return shares;
}

static List *with_write(List *writes, Bytes key, Bytes value) {
    return lappend(writes, memcpy(palloc_object(Pair), &(Pair){key, value}, sizeof(Pair)));
}

/* Adds the writes that give a stored share other rows. */
static List *replace_rows(List *writes, ShareKind kind, const StoredShare *share, List *rows) {
    Bytes encoded = stats_rows_encode(rows, STORED_TEXTS_BYTES_MAX);
    if (bytes_equal(encoded, rows_of(share))) return writes;
    for (int i = 0; encoded.length > 0 || i < share->piece_count; i++) {
        int length = Min(encoded.length, SHARE_PIECE_BYTES);
        writes = with_write(writes, piece_key(kind, share, i), length > 0 ? (Bytes){encoded.data, length} : NO_BYTES);
        encoded = bytes_from(encoded, length);
    }
    return writes;
}

static uint64 fold_count(Moment *moment) {
    Pair count = {.key = SHARES_KEY};
    gateway_get(CONNECTION_SIDE, moment, &count, 1);
    return count.value.length >= (int)sizeof(uint64) ? bytes_word(count.value, 0) : 0;
}

/* The request is the kind, and whether it wants texts. The reply is `u64 seat | u32 length | rows`. */
static void report_share(StringInfo request, StringInfo reply) {
    ShareKind kind = pq_getmsgbyte(request);
    if (kind >= SHARE_KINDS) elog(ERROR, "no share has the kind %d", kind);
    List *rows = share_methods[kind].collect(pq_getmsgbyte(request), false);
    Bytes encoded = stats_rows_encode(rows, SENT_TEXTS_BYTES_MAX);
    pq_sendint64(reply, gateway_seat());
    pq_sendint32(reply, encoded.length);
    pq_sendbytes(reply, encoded.data, encoded.length);
}

/* Adds the rows of the replies, and takes the stored shares of their servers out of the list. */
static List *add_replies(StringInfoData replies, List **stored) {
    List *rows = NIL;
    uint64 incarnation = *stored ? gateway_cluster().incarnation : 0;
    while (replies.cursor < replies.len) {
        uint64 seat = pq_getmsgint64(&replies);
        int length = pq_getmsgint(&replies, 4);
        rows = stats_rows_decode(rows, (Bytes){pq_getmsgbytes(&replies, length), length});
        foreach_ptr(StoredShare, share, *stored) {
            if (share->incarnation == incarnation && share->seat == seat)
                *stored = foreach_delete_current(*stored, share);
        }
    }
    return rows;
}

/* The store is read after the replies, so it has the last share of a server that has stopped instead of replying. But a
 * server may also reply, end, and be folded before that read. It would count twice, so then we begin again.
 */
List *stats_shares_sum(ShareKind kind, bool has_texts) {
    for (;;) {
        CHECK_FOR_INTERRUPTS();
        uint64 folds = fold_count(&(Moment){MOMENT_NEWEST});
        char request[] = {kind, has_texts};
        StringInfoData replies = status_ask(ALL_SERVERS, STATUS_SHARE, request, sizeof request).replies;
        gateway_expire_timestamp();
        Moment moment = MOMENT_NEW;
        if (fold_count(&moment) != folds) continue;
        List *stored = read_shares(kind, moment);
        List *rows = add_replies(replies, &stored);
        foreach_ptr(StoredShare, share, stored) rows = stats_rows_decode(rows, rows_of(share));
        return stats_rows_sum(rows, share_methods[kind].combination);
    }
}

List *stats_shares_edit(ShareKind kind, bool (*edit)(StatsRow *row, const void *argument), const void *argument) {
    List *writes = NIL;
    foreach_ptr(StoredShare, share, read_shares(kind, MOMENT_NEWEST)) {
        List *kept = NIL;
        foreach_ptr(StatsRow, row, stats_rows_decode(NIL, rows_of(share))) {
            if (edit(row, argument)) kept = lappend(kept, row);
        }
        writes = replace_rows(writes, kind, share, kept);
    }
    return writes;
}

static StoredShare *share_of(List *shares, uint64 incarnation, uint64 seat) {
    foreach_ptr(StoredShare, share, shares) {
        if (share->incarnation == incarnation && share->seat == seat) return share;
    }
    return new_share(incarnation, seat);
}

/* An ended seat can't commit, so its stored share is its last. */
static List *fold_ended(List *writes, ShareKind kind, List *shares, const ClusterState *cluster) {
    List *rows = NIL;
    foreach_ptr(StoredShare, share, shares) {
        bool stands = share->incarnation == cluster->incarnation && cluster_has_seat(cluster, share->seat);
        if (share->seat == 0 || stands) continue;
        rows = stats_rows_decode(rows, rows_of(share));
        writes = replace_rows(writes, kind, share, NIL);
    }
    if (!rows) return writes;
    const StoredShare *folded = share_of(shares, 0, 0);
    const ShareMethods *methods = &share_methods[kind];
    rows = stats_rows_sum(stats_rows_decode(rows, rows_of(folded)), methods->combination);
    return replace_rows(writes, kind, folded, methods->prune ? methods->prune(rows) : rows);
}

static int compare_writes(const ListCell *one, const ListCell *other) {
    return bytes_compare(((Pair *)lfirst(one))->key, ((Pair *)lfirst(other))->key);
}

/* A reset holds the same lock. So no share that was collected before a reset is stored after it. */
static void store_shares(bool saves_own, bool folds) {
    ClusterState cluster = gateway_cluster();
    uint64 version = stored_counters_lock();
    List *writes = NIL, *folding = NIL;
    for (ShareKind kind = 0; kind < SHARE_KINDS; kind++) {
        List *shares = read_shares(kind, MOMENT_NEWEST);
        const StoredShare *own = share_of(shares, cluster.incarnation, gateway_seat());
        if (saves_own) writes = replace_rows(writes, kind, own, share_methods[kind].collect(true, true));
        if (folds) folding = fold_ended(folding, kind, shares, &cluster);
    }
    uint64 count = folding ? pg_hton64(fold_count(&(Moment){MOMENT_NEWEST}) + 1) : 0;
    if (folding) writes = with_write(list_concat(writes, folding), SHARES_KEY, (Bytes){(char *)&count, sizeof count});
    list_sort(writes, compare_writes);
    if (writes) stored_counters_commit_list(version, writes);
    else gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
}

/* A new server has nothing to save yet, but folds its predecessor's shares. A stopping one has no time for that. */
void stats_shares_save(bool is_for_stop) {
    static TimestampTz saved_at;
    TimestampTz now = GetCurrentTimestamp();
    bool is_due = now < saved_at || TimestampDifferenceExceeds(saved_at, now, SHARES_SAVE_MS);
    if (!is_due && !is_for_stop) return;
    bool saves_own = saved_at != 0 || is_for_stop;
    /* A save that fails waits for the next period too, since it holds the lock of all counters. */
    if (!is_for_stop) saved_at = now;
    store_shares(saves_own, !is_for_stop);
}

void stats_shares_init(void) { status_handlers[STATUS_SHARE] = report_share; }
