/* The read timestamps of snapshots, which are called moments. */

#pragma once

#include "connections.h"

#include "datatype/timestamp.h"

/* A read timestamp: the time in microseconds as of which a read sees the store; or a mark of protocol.h. */
typedef uint64 Moment;

/* Marks an open moment that has the time of its opening in the other bits. The gateway never gets one. */
#define MOMENT_OPENED UINT64CONST(0x2000000000000000)

/* Whether the backend has yet to take the moment. */
static inline bool moment_is_open(Moment moment) {
    return moment == MOMENT_NEW || (moment != MOMENT_NEWEST && moment & MOMENT_OPENED);
}

/* For comparisons: an open moment will be no earlier than any time that this server has used. */
static inline Moment moment_time(Moment moment) { return moment_is_open(moment) ? MOMENT_NEWEST : moment; }

/* The past moment that a user has named (as_of.h), or MOMENT_NEW. It may precede the cache and the gateway. */
extern Moment gateway_past_moment;

static inline bool moment_is_past(Moment moment) { return moment == gateway_past_moment && moment != MOMENT_NEW; }

/* The server's last moment, whose invalidations the cache has. Each commit that begins now gets a later time. */
Moment gateway_last_heard(void);
/* gateway_last_heard, or the time of a later value that this backend has locked. A read as of then must catch up. */
Moment moments_last_seen(void);

/* A moment that opens now. It takes no request. Two such moments differ by the microseconds between them. */
Moment moment_open(void);

/* Advances the server's last moment by a new timestamp request, and waits until the server has that moment's catalog.
 */
void moment_refresh(void);

/* Prepares the cache and the catalog for a read as of a commit's time. */
void moments_catch_up(Moment time);

/* A closed moment that has all commits which have ended by now. Clients may keep it: no later server commits
 * before it.
 */
Moment moment_durable(void);

/* Closes a moment, if it is open. */
void moment_resolve(Moment *moment);

/* Closes an open moment for a stale read, which may lack what other servers have committed in the last `staleness_ms`.
 * It leaves the moment open if the usual way must close it or costs no more.
 */
void moment_resolve_stale(Moment *moment, int staleness_ms);

/* The backend may have learned of a commit. So its next query takes a new timestamp, even as a stale read. */
void gateway_expire_timestamp(void);
/* The same, except for stale reads: these need not see what only their client knows. */
void moments_note_wait_for_client(void);
/* Counts the running functions that can hear of commits by themselves. Meanwhile each query takes a new timestamp. */
void gateway_count_outside_calls(int change);
/* A number that rises whenever this backend may have learned what another session has done, or has committed. */
uint64 gateway_observation_count(void);
/* While this is set, a lock that has to wait first closes that moment. */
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
/* Runs before the backend sleeps for a row's holder. */
void moments_before_lock_wait(void);
/* Takes the answer to a lock request, from which the caller has taken the values. */
void moments_note_lock(Answer *answer);
extern uint64 observation_count;
