/* The only server proposes its own moments, and the gateway confirms them.
 *
 * A snapshot needs a time that is no earlier than any commit that a client knows. The usual source is a timestamp
 * oracle. But with one server, all commits pass through its own backends. They note each time that they hear in shared
 * memory, so a backend knows such a time without asking. The proposal travels with the first read that misses the
 * cache, and the answer closes it. Only a statement that finds its rows in the cache sends a request just to confirm
 * the seat.
 *
 * The backends can miss one kind of commit: one whose client gave up before the answer. The gateway then moves an
 * earlier proposal behind that commit.
 */

#include "proposed_moments.h"

#include <unistd.h>

#include "moments.h"
#include "oldest_moments.h"
#include "shared_memory.h"
#include "timestamp_requests.h"

#include "port/atomics.h"
#include "utils/timestamp.h"

static pg_atomic_uint64 *least_proposal; /* The gateway may move earlier proposals. */

static void ask_for_moment(Moment *moment) {
    Line *line = connection_line(CONNECTION_MAIN);
    TimestampTz sent = GetCurrentTimestamp();
    line_add_head(line, (Request){.verb = VERB_MOMENT, .moment = *moment});
    Answer answer = answer_accepted(line_await(line));
    moments_note_present(word_in(take_cell(&answer), 0), sent);
    pg_atomic_monotonic_advance_u64(least_proposal, word_in(take_cell(&answer), 0));
    moments_close(moment, answer.moment);
}

/* The gateway hasn't seen this proposal, so a coming commit could still get a time below it. Each such commit is later
 * than the last time heard, and therefore the moment goes back to that time.
 */
static Moment as_heard(const Moment *moment) {
    Moment heard = gateway_last_heard();
    return Min(moment_time(*moment), heard);
}

static void confirm_proposal(Moment *moment) {
    if (moments_is_confirmed(moment)) {
        *moment = as_heard(moment);
        return;
    }
    /* The request would first wait for this backend's load, and all backends that share the request with it. So the
     * backend waits before it takes its turn.
     */
    gateway_await_load();
    timestamp_requests_share(ask_for_moment, moment);
    if (!moment_is_open(*moment)) return;
    /* Another backend's request has confirmed the seat. If the gateway would move this proposal, it has to see it. */
    if (moment_time(*moment) < pg_atomic_read_u64(least_proposal)) ask_for_moment(moment);
    else moments_close(moment, as_heard(moment));
}

/* The last time heard has all commits of this server, so a stale read only goes longer without confirming the seat. The
 * exception is the commit of a terminated session, behind which the gateway has to move the proposal.
 */
static void reuse_confirmation(Moment *moment, int64 since_ns) {
    timestamp_requests_share_since(since_ns, ask_for_moment, moment);
    if (!moment_is_open(*moment)) return;
    Moment heard = as_heard(moment);
    if (heard < pg_atomic_read_u64(least_proposal)) ask_for_moment(moment);
    else *moment = heard;
    oldest_moment_note(*moment);
}

/* The read carries the proposal, which saves a request. */
static void leave_open(Moment *moment) {}

/* The first plan of a snapshot has just proposed the moment, and later plans keep it. */
static bool keep_proposal(Moment *moment, bool is_first, bool is_needed) { return is_first; }

/* Each commit updates this server's cache itself, and its time comes through note_time. */
static void ignore_commit(Moment time) {}

/* The statement's proposal precedes the wait already. */
static void keep_moment_of_wait(void) {}

static void note_time_of_lock(Answer *answer, TimestampTz sent) { moments_note_present(answer->moment, sent); }

/* The store may still commit, and the cache would never hear of that. A broken line ends the seat anyway. Otherwise the
 * backend ends the server: the postmaster takes this exit code for a crash.
 */
static void crash_unless_broken(const Line *line) {
    if (!line->is_broken) _exit(2);
}

static const MomentMethods PROPOSED_MOMENTS = {
    .resolve = confirm_proposal,
    .resolve_since = reuse_confirmation,
    .before_read = leave_open,
    .before_plan = keep_proposal,
    .catch_up = ignore_commit,
    .note_time = moments_note_heard,
    .last_seen = gateway_last_heard,
    .before_lock_wait = keep_moment_of_wait,
    .note_lock = note_time_of_lock,
    .note_commit = ignore_commit,
    .last_commit = gateway_last_heard,
    .abandon_commit = crash_unless_broken,
};

void proposed_moments_init(void) {
    least_proposal = shared_memory(sizeof *least_proposal);
    moment_methods = &PROPOSED_MOMENTS;
}
