/* Broadcasts strong locks to all servers, where lock proxies hold them (servers/lock_proxy.c). */

#pragma once

#include "../base/bytes.h"

#include "storage/lock.h"

typedef enum {
    REQUEST_LOCK,
    REQUEST_NO_LOCKERS,   /* Wait for the transactions whose locks conflict with the mode. */
    REQUEST_NO_SNAPSHOTS, /* Wait for those with a snapshot in the tag's database. */
    REQUEST_NO_WRITERS,   /* Tell that database's writers of a new slot, and wait for the open ones. */
    REQUEST_NO_SESSIONS,  /* Fail if that database has sessions. */
    REQUEST_END_SESSIONS, /* End them first: those of one role, or all. */
    /* The first of a list for a standby cluster's replay, which waits for all its locks. The tag's first two fields are
     * the arguments of replay_delay_begin.
     */
    REQUEST_REPLAY,
} LockRequestKind;

/* A request to the lock proxies. It has no padding, since it is compared and sent as bytes.
 * backup/standby/conflicts.py makes these too.
 */
typedef struct {
    LOCKTAG tag;
    LOCKMODE mode;
    LockRequestKind kind;
    Oid role;
} LockRequest;

void lock_broadcasts_init(void);

/* Returns once every server has carried the lock request out. This server's own lock then comes without a wait. */
void lock_broadcasts_take(LockRequest request);

/* Takes a lock if it is free on all servers. */
bool lock_broadcasts_try(LOCKTAG tag, LOCKMODE mode);

/* Holds a lock that conflicts with none on all servers, until the transaction ends. False: no lock proxy, the worker
 * that would hold it on a server, is free.
 */
bool lock_broadcasts_announce(LOCKTAG tag);

/* Has the lock proxies, the workers that hold this backend's locks on each server, release what this backend no longer
 * holds.
 */
void lock_broadcasts_release(void);

/* Whether all servers hold this lock for the backend. */
bool lock_broadcasts_has(LockRequest request);

/* The locks that a standby cluster needs to replay this backend's commit: pairs of a database and a relation, as
 * big-endian OIDs. Without a relation, the database must have no session.
 */
Bytes lock_broadcasts_for_replay(void);

/* Takes distinct new locks that the statement will ask for, if all are free. They stay until
 * lock_broadcasts_end_batch.
 */
bool lock_broadcasts_try_batch(const LockRequest *requests, int count);
void lock_broadcasts_end_batch(void);

/* Notes the entry that this commit has added to the catalog's log. After PostgreSQL's own commit, the backend marks the
 * entry as applied on this server, and waits until all servers have applied it.
 */
void lock_broadcasts_await_entry(uint64 entry);
/* Marks that entry as applied on this server, ahead of the wait. PostgreSQL must have committed, and have released its
 * locks.
 */
void lock_broadcasts_adopt_entry(void);

/* A statement with CONCURRENTLY runs several transactions, and between them waits for other sessions' lockers and
 * snapshots. PostgreSQL sees only this server's, so these functions repeat the waits on the other servers.
 */
void lock_broadcasts_begin_concurrently(LOCKMODE mode);
void lock_broadcasts_end_concurrently(void);
void lock_broadcasts_await_lockers(void);
void lock_broadcasts_note_validation(void);
void lock_broadcasts_before_commit(void);
