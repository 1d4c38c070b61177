/* Gives snapshots their moments, which come from the timestamp oracle.
 *
 * A statement must see each commit that any client has been told of. Other servers commit too, so a backend can't know a
 * recent enough time by itself. As in Percolator, it asks the oracle, and backends that ask at the same time share one
 * request. That still costs more than a short query that reads from the cache. So a snapshot begins with an *open*
 * moment, which takes no request, and the backend *closes* the moment only when a read needs it.
 *
 * The request also *confirms the seat*: the oracle gives no moment to a server that has been deposed. Otherwise a server
 * that is cut off would go on answering from its cache, while the others commit newer rows. One confirmation serves all
 * queries that a client's statement runs inside itself.
 *
 * Unlike Percolator's clients, a server caches rows and has its own copy of the catalog. So the answer also brings the
 * *invalidations*, which name the keys that others have written since the server's last moment, and the head of the
 * catalog's log. No backend may use a moment until the server has applied both. Otherwise server A could commit x and y,
 * and a query on server B would read the new y from its leader, and the old x from B's cache.
 */

#include "moments.h"

#include "activity.h"
#include "cache.h"
#include "oldest_moments.h"
#include "servers.h"
#include "shared_memory.h"
#include "timeline.h"
#include "timestamp_requests.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/proc.h"
#include "utils/timestamp.h"

enum { CONFIRMED_US = 100 * 1000 };

Moment gateway_past_moment;
Moment *gateway_moment_of_wait;
static pg_atomic_uint64 *last_heard;
static Moment last_locked; /* The latest commit time of the values that this backend's locks have brought. */
uint64 observation_count;
static int outside_call_count;

/* When this backend last may have learned of a commit, by the clock of timestamp_requests.h. The backend is told before
 * a wait, and learns only at its end. So it sets a flag, and the next stale read looks at the clock.
 */
static bool has_just_learned;
static int64 learned_ns;

/* The last confirmation of the seat for this backend. */
static struct {
    TimestampTz statement;
    TimestampTz time;
} confirmed;

/* The running series of foreign keys' queries, and the state at its first query. */
static struct {
    LocalTransactionId transaction; /* Invalid if there is none. */
    TimestampTz time;
    Moment last_commit;
    const Moment *reader; /* The moment of its running query or batch; or NULL. */
} series;

void moments_init(void) {
    last_heard = shared_memory(sizeof *last_heard);
    pg_atomic_init_u64(last_heard, 0);
    timestamp_requests_init();
}

Moment gateway_last_heard(void) { return pg_atomic_read_u64(last_heard); }

Moment moments_last_seen(void) { return Max(gateway_last_heard(), last_locked); }

Moment moment_open(void) { return MOMENT_OPENED | timestamp_requests_now_ns() / 1000; }

static void note_confirmed(void) {
    confirmed.statement = GetCurrentStatementStartTimestamp();
    confirmed.time = GetCurrentTimestamp();
    /* The server's last moment now covers all that this backend has learned. */
    has_just_learned = false;
}

void moments_begin_series(void) {
    series.transaction = MyProc->vxid.lxid;
    series.time = GetCurrentTimestamp();
    series.last_commit = servers_last_commit();
}

void moments_end_series(void) { series.transaction = InvalidLocalTransactionId; }

bool moments_has_series(void) {
    return LocalTransactionIdIsValid(series.transaction) && series.transaction == MyProc->vxid.lxid;
}

void moments_note_reader_of_series(const Moment *moment) { series.reader = moment; }

/* A query may call a user's function, which may read a large object without any statement. So while one runs, only its
 * own moment belongs to the series. Before that, the security mode tells that PostgreSQL is preparing such a query.
 */
static bool is_of_series(const Moment *moment) {
    return moments_has_series() && (series.reader ? series.reader == moment : InNoForceRLSOperation());
}

/* A time that an open moment has to reach, so that it has this server's commits. */
static Moment needed_commit(const Moment *moment) {
    return is_of_series(moment) ? series.last_commit : servers_last_commit();
}

/* A function may run thousands of queries, and a request for each would dominate its time. So they share a
 * confirmation. That ends with the client's statement, and after CONFIRMED_US, so that a long statement notices a
 * deposed server too. A function that can hear of commits from outside gets no such sharing (outside_calls.c).
 *
 * A series judges the age by the clock at its start. Its queries show the client no rows, and the gateway refuses a
 * deposed server's next lock and its commit.
 */
static bool is_confirmed(const Moment *moment) {
    if (outside_call_count > 0) return false;
    if (confirmed.statement != GetCurrentStatementStartTimestamp()) return false;
    if (is_of_series(moment) && confirmed.time != 0 && series.time - confirmed.time < CONFIRMED_US) return true;
    return i64abs(GetCurrentTimestamp() - confirmed.time) < CONFIRMED_US;
}

void moments_await_catalog(void (*await)(void)) {
    TimestampTz time = confirmed.time;
    bool had_learned = has_just_learned;
    await();
    confirmed.time = time;
    has_just_learned = had_learned;
}

void moments_note_wait_for_client(void) {
    confirmed.time = 0;
    observation_count++;
}

void gateway_expire_timestamp(void) {
    moments_note_wait_for_client();
    has_just_learned = true;
}

void gateway_count_outside_calls(int change) {
    outside_call_count += change;
    gateway_expire_timestamp();
}

/* A backend takes a weak table lock without a request. Yet that lock may follow a strong one of a session on another
 * server, and then tells that this session has ended its transaction. So each release by a lock proxy counts too.
 */
uint64 gateway_observation_count(void) {
    observation_count += outside_call_count;
    return observation_count + servers_release_count();
}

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
    pg_atomic_monotonic_advance_u64(last_heard, answer.moment);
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
    note_confirmed();
    observation_count++;
}

void moments_catch_up(Moment time) {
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

/* While the statement's confirmation lasts, the server's last moment will do, once it covers this server's own commits.
 */
void moment_resolve(Moment *moment) {
    if (!moment_is_open(*moment)) return;
    if (is_confirmed(moment)) moments_catch_up(needed_commit(moment));
    else moment_refresh();
    close_with_last_moment(moment);
}

/* A stale moment still has to cover the server's last commit. Otherwise a session would miss its own write. And since
 * adopted DDL counts as a commit, it could get a new privilege together with a row that the same transaction deleted.
 */
void moment_resolve_stale(Moment *moment, int staleness_ms) {
    if (!moment_is_open(*moment) || outside_call_count > 0 || is_confirmed(moment)) return;
    int64 now_ns = timestamp_requests_now_ns();
    if (has_just_learned) learned_ns = now_ns;
    has_just_learned = false;
    int64 since_ns = Max(learned_ns, now_ns - (int64)staleness_ms * 1000 * 1000);
    timestamp_requests_share_since(since_ns, ask_for_invalidations, &(Moment){MOMENT_NEW});
    moments_catch_up(servers_last_commit());
    close_with_last_moment(moment);
}

/* A statement that started without a moment must not see what the row's holder commits during the wait. So it takes the
 * moment now. The main connection is busy with the lock, so the request takes the side. The wait for this moment's
 * catalog follows the lock's answer, in moments_note_lock.
 */
void moments_before_lock_wait(void) {
    if (!gateway_moment_of_wait || !moment_is_open(*gateway_moment_of_wait)) return;
    ask_for_invalidations_on(connection_open(CONNECTION_SIDE), &(Moment){MOMENT_NEW});
    *gateway_moment_of_wait = gateway_last_heard();
    activity_wait(WAIT_TRANSACTION);
}

/* A lock returns its row's newest value, whose writer may have had a later catalog than this server. The answer may
 * name that catalog's entry. Unless the server has adopted the entry, the backend catches up to the value's time.
 */
void moments_note_lock(Answer *answer) {
    uint64 entry = has_cells(answer) ? word_in(take_cell(answer), 0) : PG_UINT64_MAX;
    /* The row's earlier holder may have committed on another server, and have written only other rows. The statement's
     * next query must see those, so it takes a new timestamp.
     */
    gateway_expire_timestamp();
    last_locked = Max(last_locked, answer->moment);
    moments_catch_up(entry <= servers_adopted() ? 0 : answer->moment);
}

Moment moment_durable(void) {
    Line *line = connection_line(CONNECTION_MAIN);
    line_add_head(line, (Request){.verb = VERB_MOMENT, .flags = FLAG_LASTING});
    Answer answer = answer_accepted(line_await(line));
    timeline_note(&answer);
    moments_catch_up(answer.moment);
    return answer.moment;
}
