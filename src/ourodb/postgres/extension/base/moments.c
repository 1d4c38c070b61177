/* Gives snapshots their moments: the part that one server and many have in common.
 *
 * A statement must see each commit that any client has been told of. In Percolator, each snapshot therefore asks a
 * timestamp oracle. But that request costs more than a short query that reads from the cache.
 *
 * So a snapshot begins with an *open* moment, which takes no request, and the backend *closes* the moment only when a
 * read needs it. MomentMethods says how. The closing request also *confirms the seat*: the gateway gives no moment to a
 * server that has been deposed. One confirmation serves all queries that a client's statement runs inside itself.
 *
 * Without a confirmation, a server that is cut off from the cluster would go on answering from its cache, while its
 * successor commits newer rows.
 */

#include "moments.h"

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

const MomentMethods *moment_methods;
Moment gateway_past_moment;
Moment *gateway_moment_of_wait;
static pg_atomic_uint64 *last_heard;
static pg_atomic_uint64 *lead_us;   /* How far this machine's clock is ahead of the gateway's. */
static pg_atomic_uint64 *slow_base; /* The gateway's clock has reached this plus half of this machine's. */
uint64 observation_count;
static int outside_call_count;

/* When this backend last may have learned of a commit, by the clock of timestamp_requests.h. The backend is told before
 * a wait, and learns only at its end. So it sets a flag, and the next stale read looks at the clock.
 */
static bool has_just_learned;
static int64 learned_ns;

/* The last moment that the gateway has closed for this backend. */
static struct {
    Moment moment;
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
    lead_us = shared_memory(sizeof *lead_us);
    slow_base = shared_memory(sizeof *slow_base);
    timestamp_requests_init();
}

static Moment note_time(Moment time) {
    Assert(time < MOMENT_PROPOSED);
    moment_methods->note_time(time);
    return time;
}

void moments_note_heard(Moment time) { pg_atomic_monotonic_advance_u64(last_heard, time); }

Moment gateway_last_heard(void) { return pg_atomic_read_u64(last_heard); }

static Moment wall_at(TimestampTz time) { return time - time_t_to_timestamptz(0); }

static Moment moment_at(TimestampTz time) { return wall_at(time) - pg_atomic_read_u64(lead_us); }

/* The gateway read its clock at some time between the request and the answer, which bounds the lead from both sides.
 * The stored lead is corrected only if it lies outside these bounds.
 */
Moment moments_note_present(Moment present, TimestampTz sent) {
    uint64 least = Max(wall_at(sent), present) - present;
    uint64 most = Max(wall_at(GetCurrentTimestamp()), present) - present;
    uint64 lead = pg_atomic_read_u64(lead_us);
    if (lead < least || lead > most) pg_atomic_write_u64(lead_us, least);
    pg_atomic_write_u64(slow_base, present - wall_at(GetCurrentTimestamp()) / 2);
    return note_time(present);
}

/* The last time heard has all commits that a client knows. But on an idle server that time grows old, and the store
 * drops the history that a read as of then needs. So the proposal also follows an estimate of the gateway's clock.
 *
 * The estimate must not run ahead, since a moment in the gateway's future would see commits that begin later. It is
 * this machine's clock less its lead. After the clocks were set back, the gateway's clock is ahead instead, and runs at
 * half speed at least (timeline.h); slow_base gives that bound.
 */
Moment gateway_propose_moment(void) {
    TimestampTz now = GetCurrentTimestamp();
    Moment wall = Max(moment_at(now), pg_atomic_read_u64(slow_base) + wall_at(now) / 2);
    Moment heard = gateway_last_heard();
    oldest_moment_note(Max(wall, heard));
    return Max(wall, heard) | MOMENT_PROPOSED;
}

void moments_note_confirmed(Moment moment) {
    confirmed.moment = moment;
    confirmed.statement = GetCurrentStatementStartTimestamp();
    confirmed.time = GetCurrentTimestamp();
    /* The server's last moment now covers all that this backend has learned. */
    has_just_learned = false;
}

void moments_close(Moment *moment, Moment answered) {
    note_time(answered);
    if (!moment_is_open(*moment)) return;
    *moment = answered;
    oldest_moment_note(answered);
    /* A cursor may close a moment that it proposed long ago. The gateway then hasn't waited for later commits whose
     * clients have left, so the statement's other queries could miss these. Only a recent moment counts as
     * confirmation.
     */
    if (answered >= moment_at(GetCurrentStatementStartTimestamp())) moments_note_confirmed(answered);
}

/* The gateway cuts a proposal from its future back to its own clock. So an earlier answer tells what that clock shows.
 */
void moments_note_read(Moment *moment, Moment answered, TimestampTz sent) {
    if (moment_is_open(*moment) && answered < moment_time(*moment)) moments_note_present(answered, sent);
    moments_close(moment, answered);
}

void moments_begin_series(void) {
    series.transaction = MyProc->vxid.lxid;
    series.time = GetCurrentTimestamp();
    series.last_commit = moment_methods->last_commit();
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

Moment moments_needed_commit(const Moment *moment) {
    return is_of_series(moment) ? series.last_commit : moment_methods->last_commit();
}

/* A function may run thousands of queries, and a request for each would dominate its time. So they share a
 * confirmation. That ends with the client's statement, and after CONFIRMED_US, so that a long statement notices a
 * deposed server too. A function that can hear of commits from outside gets no such sharing (outside_calls.c).
 *
 * A series judges the age by the clock at its start. Its queries show the client no rows, and the gateway refuses a
 * deposed server's next lock and its commit.
 */
bool moments_is_confirmed(const Moment *moment) {
    if (outside_call_count > 0) return false;
    if (confirmed.statement != GetCurrentStatementStartTimestamp() || moment_time(*moment) < confirmed.moment)
        return false;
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

void moment_resolve(Moment *moment) {
    if (moment_is_open(*moment)) moment_methods->resolve(moment);
}

bool moment_resolve_stale(Moment *moment, int staleness_ms) {
    if (!moment_is_open(*moment) || outside_call_count > 0 || moments_is_confirmed(moment)) return false;
    int64 now_ns = timestamp_requests_now_ns();
    if (has_just_learned) learned_ns = now_ns;
    has_just_learned = false;
    moment_methods->resolve_since(moment, Max(learned_ns, now_ns - (int64)staleness_ms * 1000 * 1000));
    return true;
}

Moment moment_durable(void) {
    Line *line = connection_line(CONNECTION_MAIN);
    line_add_head(line, (Request){.verb = VERB_MOMENT, .flags = FLAG_LASTING});
    Answer answer = answer_accepted(line_await(line));
    Moment moment = note_time(answer.moment);
    timeline_note(&answer);
    moment_methods->catch_up(moment);
    return moment;
}
