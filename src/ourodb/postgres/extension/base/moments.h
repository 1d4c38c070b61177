/* The read timestamps of snapshots, which are called moments. */

#pragma once

#include "connections.h"

#include "datatype/timestamp.h"

/* A read timestamp: the time in microseconds as of which a read sees the store; or a mark of protocol.h. */
typedef uint64 Moment;

/* Whether the gateway has yet to take the moment, or to confirm one that the backend has proposed. */
static inline bool moment_is_open(Moment moment) {
    return moment == MOMENT_NEW || (moment != MOMENT_NEWEST && moment & MOMENT_PROPOSED);
}

static inline Moment moment_time(Moment moment) {
    return moment == MOMENT_NEW ? MOMENT_NEWEST : moment & ~MOMENT_PROPOSED;
}

/* The past moment that a user has named (as_of.h), or MOMENT_NEW. It may precede the cache and the gateway. */
extern Moment gateway_past_moment;

static inline bool moment_is_past(Moment moment) { return moment == gateway_past_moment && moment != MOMENT_NEW; }

/* How a server gets its moments. One server has proposed_moments.c, and each of many has oracle_moments.c. */
typedef struct {
    /* Closes a moment that is open. */
    void (*resolve)(Moment *moment);
    /* The same for a stale read. It needs no request if one has left since that time (timestamp_requests.h). */
    void (*resolve_since)(Moment *moment, int64 since_ns);
    /* Closes an open moment, unless the answer to the coming read can do that. */
    void (*before_read)(Moment *moment);
    /* Returns whether a starting plan takes its moment now, and so has to check the moment against its catalog.
     * `is_first`: no earlier plan has had this snapshot. `is_needed`: the plan can't do with the values of its locks.
     */
    bool (*before_plan)(Moment *moment, bool is_first, bool is_needed);
    /* Prepares the cache and the catalog for a read as of a commit's time. */
    void (*catch_up)(Moment time);

    /* Hears of each time in an answer of the gateway. */
    void (*note_time)(Moment time);
    /* gateway_last_heard, or the time of a later value that this backend has locked. A read as of then must catch up.
     */
    Moment (*last_seen)(void);

    /* Further flags for a lock of a table's rows. */
    int row_lock_flags;
    /* Runs before the backend sleeps for a row's holder. */
    void (*before_lock_wait)(void);
    /* Takes the answer to a lock request that left at `sent`. The caller has taken the values from the answer. */
    void (*note_lock)(Answer *answer, TimestampTz sent);

    /* Hears the time of a commit with writes, before the cache gets these. */
    void (*note_commit)(Moment time);
    /* A time that no commit in this server's cache or catalog exceeds. */
    Moment (*last_commit)(void);
    /* Runs if the backend gives up a commit whose outcome it hasn't heard. May end the server. */
    void (*abandon_commit)(const Line *line);
} MomentMethods;

/* Set once, at the server's start. */
extern const MomentMethods *moment_methods;

/* The latest time that any backend has heard from the gateway. Each commit that begins now gets a later one. While all
 * nodes serve, it is the last moment whose invalidations the cache has.
 */
Moment gateway_last_heard(void);

/* A proposed moment that has all that any client was shown, and no commit that begins later. It takes no request. */
Moment gateway_propose_moment(void);

/* A closed moment that has all commits which have ended by now. Clients may keep it: no later server commits
 * before it.
 */
Moment moment_durable(void);

/* Closes a moment, if it is open. */
void moment_resolve(Moment *moment);

/* Closes an open moment for a stale read, which may lack what other servers have committed in the last `staleness_ms`.
 * Returns false, and leaves the moment as it is, if the usual way must close it or costs no more.
 */
bool moment_resolve_stale(Moment *moment, int staleness_ms);

/* The backend may have learned of a commit. So its next query takes a new timestamp, even as a stale read. */
void gateway_expire_timestamp(void);
/* The same, except for stale reads: these need not see what only their client knows. */
void moments_note_wait_for_client(void);
/* Counts the running functions that can hear of commits by themselves. Meanwhile each query takes a new timestamp. */
void gateway_count_outside_calls(int change);
/* A number that rises whenever this backend may have learned what another session has done, or has committed. */
uint64 gateway_observation_count(void);
/* While all nodes serve and this is set, a lock that has to wait first closes that moment. */
extern Moment *gateway_moment_of_wait;

/* Runs a wait for DDL that has committed already. Unlike other sleeps, this one keeps the statement's timestamp: with a
 * quicker applier or committer there would have been no wait, so the backend learns nothing from it.
 */
void moments_await_catalog(void (*await)(void));

/* A *series* is a run of PostgreSQL's queries for foreign keys, with no other statement between them. There is one such
 * query for each row. If each had to see what others have committed meanwhile, a slow or busy server would ask for a
 * timestamp every few rows. So they need only a moment that would have served the first, until the timestamp expires.
 *
 * That misses nothing which a check has to see. A child's writer holds the parent until it commits, so it has ended
 * before this backend got its own lock on the parent, and each granted lock expires the timestamp.
 */
void moments_begin_series(void);
void moments_end_series(void);
bool moments_has_series(void);
/* Names the moment of the series' query that starts, or of the batch that reads ahead for it; NULL once that ends. */
void moments_note_reader_of_series(const Moment *moment);

/* What follows is for the gateway's client alone. */
void moments_init(void);
/* Advances gateway_last_heard. */
void moments_note_heard(Moment time);
/* Records a time that the gateway's clock showed between a request, which left at `sent`, and its answer. */
Moment moments_note_present(Moment present, TimestampTz sent);
/* Records the moment at which the gateway has answered a read. That closes the read's moment, if it is open. */
void moments_note_read(Moment *moment, Moment answered, TimestampTz sent);
void moments_close(Moment *moment, Moment answered);
/* Records that the gateway has just confirmed the seat, and asks whether that still serves for a moment. */
void moments_note_confirmed(Moment moment);
bool moments_is_confirmed(const Moment *moment);
/* A time that an open moment has to reach, so that it has this server's commits. */
Moment moments_needed_commit(const Moment *moment);
extern uint64 observation_count;
