/* While all nodes serve, each takes its moments from the timestamp oracle.
 *
 * Other servers commit too, so a backend can't know a recent enough time by itself. As in Percolator, it asks the
 * oracle, and backends that ask at the same time share one request. Unlike Percolator's clients, a server caches rows
 * and has its own copy of the catalog. So the answer also brings the *invalidations*, which name the keys that others
 * have written since the server's last moment, and the head of the catalog's log.
 *
 * No backend may use a moment until the server has applied both. Otherwise server A could commit x and y, and a query
 * on server B would read the new y from its leader, and the old x from B's cache.
 */

#include "oracle_moments.h"

#include <unistd.h>

#include "activity.h"
#include "cache.h"
#include "moments.h"
#include "oldest_moments.h"
#include "servers.h"
#include "timestamp_requests.h"

static Moment last_locked; /* The latest commit time of the values that this backend's locks have brought. */

/* Applies an invalidation to the cache. A pair without a key carries the values of an earlier commit, behind that
 * commit's time, and these fill the cache.
 */
static void apply_piece(Moment time, Bytes piece, void (*apply)(uint64, const Pair *, int)) {
    Answer keys;
    initReadOnlyStringInfo(&keys.cells, (char *)piece.data, piece.length);
    while (has_cells(&keys)) {
        Pair pairs[BATCH_KEYS_MAX];
        int count = 0;
        while (count < BATCH_KEYS_MAX && has_cells(&keys)) {
            Bytes key = take_cell(&keys);
            Bytes value = take_cell(&keys);
            if (key.length > 0) pairs[count++] = (Pair){key, value};
            else apply_piece(word_in(value, 0), bytes_from(value, sizeof(Moment)), cache_fill_keys);
        }
        apply(time, pairs, count);
    }
}

/* Several backends may ask at once, and get the same invalidations. Each applies all of its answer before it advances
 * the server's last moment, so the first to finish needn't wait for the others.
 */
static void ask_for_invalidations_on(Line *line, Moment *least) {
    other_request_count += line != &gateway_lines[CONNECTION_MAIN];
    uint64 last = pg_hton64(gateway_last_heard());
    Pair cell = {.key = {(char *)&last, sizeof last}};
    line_add_request(line, (Request){.verb = VERB_MOMENT, .moment = *least}, &cell, 1);
    Answer answer = answer_accepted(line_await(line));
    Bytes head_and_era = take_cell(&answer);
    servers_note_head(word_in(head_and_era, 0));
    servers_note_timestamp((OracleTime){answer.moment, word_in(head_and_era, sizeof(uint64))});
    while (has_cells(&answer)) {
        Moment time = word_in(take_cell(&answer), 0);
        apply_piece(time, take_cell(&answer), cache_forget);
    }
    moments_note_heard(answer.moment);
    pfree(answer.cells.data);
}

/* The request goes to the server's first gateway. If the main connection leads to an extra one, the side one serves. */
static void ask_for_invalidations(Moment *least) {
    gateway_await_load();
    ask_for_invalidations_on(
        connection_open(connection_open(CONNECTION_MAIN)->is_extra ? CONNECTION_SIDE : CONNECTION_MAIN), least);
}

void moment_refresh(void) {
    gateway_await_load();
    /* An extra gateway refuses moments from before its start. So connect first, and the moment will be later. */
    connection_open(CONNECTION_MAIN);
    timestamp_requests_share(ask_for_invalidations, &(Moment){MOMENT_NEW});
    servers_await_head();
    moments_note_confirmed(0);
    observation_count++;
}

static void catch_up_to(Moment time) {
    if (time > gateway_last_heard()) ask_for_invalidations(&time);
    moments_await_catalog(servers_await_head);
}

static void close_with_last_moment(Moment *moment) {
    static Moment former;
    Moment last = gateway_last_heard();
    /* Another backend may have just brought a later moment, with DDL that this server has yet to adopt. */
    moments_await_catalog(servers_await_head);
    *moment = last;
    oldest_moment_note(last);
    observation_count += last != former;
    former = last;
}

/* Other servers never hear of a proposal, and could commit below it. So the moment is always an answer of the oracle.
 * While the statement's confirmation lasts, the server's last moment will do, once it covers this server's own commits.
 */
static void take_last_moment(Moment *moment) {
    if (moments_is_confirmed(moment)) catch_up_to(moments_needed_commit(moment));
    else moment_refresh();
    close_with_last_moment(moment);
}

/* A stale moment still has to cover the server's last commit. Otherwise a session would miss its own write. And since
 * adopted DDL counts as a commit, it could get a new privilege together with a row that the same transaction deleted.
 */
static void take_stale_moment(Moment *moment, int64 since_ns) {
    timestamp_requests_share_since(since_ns, ask_for_invalidations, &(Moment){MOMENT_NEW});
    catch_up_to(servers_last_commit());
    close_with_last_moment(moment);
}

/* A plan that reads its only row by locking it may never need a moment, so it starts without the request. */
static bool resolve_if_needed(Moment *moment, bool is_first, bool is_needed) {
    if (!is_needed || !moment_is_open(*moment)) return false;
    take_last_moment(moment);
    return true;
}

/* Such a time comes without invalidations, so it must not become the server's last moment. */
static void ignore_time(Moment time) {}

static Moment last_heard_or_locked(void) { return Max(gateway_last_heard(), last_locked); }

/* A statement that started without a moment must not see what the row's holder commits during the wait. So it takes the
 * moment now. The main connection is busy with the lock, so the request takes the side. The wait for this moment's
 * catalog follows the lock's answer, in await_catalog_of_lock.
 */
static void close_moment_of_wait(void) {
    if (!gateway_moment_of_wait || !moment_is_open(*gateway_moment_of_wait)) return;
    ask_for_invalidations_on(connection_open(CONNECTION_SIDE), &(Moment){MOMENT_NEW});
    *gateway_moment_of_wait = gateway_last_heard();
    activity_wait(WAIT_TRANSACTION);
}

/* A lock returns its row's newest value, whose writer may have had a later catalog than this server. The answer may
 * name that catalog's entry. Unless the server has adopted the entry, the backend catches up to the value's time.
 */
static void await_catalog_of_lock(Answer *answer, TimestampTz sent) {
    uint64 entry = has_cells(answer) ? word_in(take_cell(answer), 0) : PG_UINT64_MAX;
    /* The row's earlier holder may have committed on another server, and have written only other rows. The statement's
     * next query must see those, so it takes a new timestamp.
     */
    gateway_expire_timestamp();
    last_locked = Max(last_locked, answer->moment);
    catch_up_to(entry <= servers_adopted() ? 0 : answer->moment);
}

/* The store may still commit, and the cache would never hear of that. The seat may go on even after a broken line, so
 * the backend always ends the server: the postmaster takes this exit code for a crash.
 */
static void crash_server(const Line *line) { _exit(2); }

static const MomentMethods ORACLE_MOMENTS = {
    .resolve = take_last_moment,
    .resolve_since = take_stale_moment,
    .before_read = moment_resolve,
    .before_plan = resolve_if_needed,
    .catch_up = catch_up_to,
    .note_time = ignore_time,
    .last_seen = last_heard_or_locked,
    .row_lock_flags = FLAG_WITH_HEAD,
    .before_lock_wait = close_moment_of_wait,
    .note_lock = await_catalog_of_lock,
    .note_commit = servers_note_commit,
    .last_commit = servers_last_commit,
    .abandon_commit = crash_server,
};

void oracle_moments_init(void) { moment_methods = &ORACLE_MOMENTS; }
