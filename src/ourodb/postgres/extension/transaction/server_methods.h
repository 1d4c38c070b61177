/* What a cluster's only server does otherwise than one of many, as a table of functions like an access method's.
 *
 * hooks/one_server.c and hooks/many_servers.c each fill the table. Moments, OIDs and sequences have tables of their
 * own.
 */

#pragma once

#include "../base/moments.h"
#include "../base/status.h"
#include "lock_broadcasts.h"

#include "access/htup.h"
#include "tcop/utility.h"
#include "utils/relcache.h"

/* The kinds of notes in an entry of the catalog's log (catalog_log.h). */
typedef enum {
    NOTE_BARRIER = 'b',  /* No object, and no value: the commit had raised the DDL barrier. */
    NOTE_RECOUNT = 'c',  /* A table: RowCounts. */
    NOTE_DATABASE = 'd', /* No object: the database of the commit. It comes first. */
    NOTE_FLAGS = 'f',    /* A relation: RelationFlags. */
    NOTE_CACHES = 'i',   /* No object: SharedInvalidationMessages of PostgreSQL 18. */
    NOTE_LOCKS = 'l',    /* No object: lock_broadcasts_for_replay. It comes second. */
    NOTE_SPACE = 'm',    /* A space that it has made: its Past in one byte, and its source. */
    NOTE_RELOAD = 'r',   /* No object, and no value. */
    NOTE_SETTING = 's',  /* A name, or none for all: its value, or none. Each ends with a zero. */
    NOTE_TEMPLATE = 't', /* A database that it has made: the template. */
} NoteKind;

typedef struct {
    /* Locks. Each of these precedes the caller's own lock in PostgreSQL, and covers the other servers. */

    /* Returns once the other servers have carried the request out. */
    void (*lock)(LockRequest request);
    /* Takes a lock if it is free on the other servers. */
    bool (*try_lock)(LOCKTAG tag, LOCKMODE mode);
    /* Keeps the other servers' transactions from writing a key, until this transaction ends. */
    void (*lock_key)(Bytes key);
    /* Locks a new name before its row's key enters the index of a local table. */
    void (*lock_name)(Relation table, Relation index, const Datum *key, ItemPointer row);

    /* The DDL barrier (ddl_barrier.h). */

    /* Raises the barrier for a commit that changes definitions. False: it could not be raised. */
    bool (*raise_barrier)(void);
    /* While the barrier is up, waits for the DDL that the store has committed. False: it has stopped waiting for a slow
     * commit.
     */
    bool (*await_barrier)(void);
    /* Like ddl_barrier_pass, for a statement that has just got a moment or a row lock. */
    bool (*pass_barrier_again)(void);
    /* Before any commit that changes the catalog, raises a barrier for each space that the commit writes. */
    void (*raise_space_barriers)(void);
    /* After a moment or the store's answer, waits until the key's space has no barrier, however long that takes. */
    void (*await_space)(Bytes key);
    /* The earliest moment to which a plan that begins now may go back, if it meets later DDL. */
    Moment (*least_moment)(void);

    /* Commits that change the catalog. */

    /* Refuses a temporary object's catalog row, if other servers would have to know it. */
    void (*check_temporary_row)(HTAB *answers, Oid catalog, HeapTuple row);
    /* As catalog_log_note and catalog_log_require_entry. */
    void (*add_note)(NoteKind kind, Bytes object, Bytes value);
    void (*require_entry)(void);
    /* Adds the transaction's invalidations of PostgreSQL's caches as a note. */
    void (*note_caches)(void);
    /* As catalog_log_add. */
    uint64 (*add_entry)(int fate_count, Pair **writes, int *write_count);
    /* Whether a DROP DATABASE that aborts now leaves this server's copy of the database unlike the others'. */
    bool (*has_spoiled_database)(void);

    /* Transaction ids. */

    /* Runs before the transaction writes a row. */
    void (*before_write)(void);
    /* Runs before the transaction's id goes into the feed. */
    void (*before_feed)(void);
    /* Gives the transaction's rows their final xmin. After that, row_is_own may not know them. */
    void (*stamp_rows)(void);
    /* Before a commit, keeps later servers from using the transaction's ids again. */
    void (*reserve_xids)(void);
    /* Computes age(xid). */
    int32 (*xid_age)(TransactionId xid);
    /* Computes pg_current_snapshot() at a closed timestamp, one that the gateway has given out or confirmed. */
    Datum (*show_snapshot)(FunctionCallInfo call, Moment moment);
    /* Imports another server's snapshot. For any other it returns false, and leaves the name that PostgreSQL knows. */
    bool (*import_snapshot)(char **name);

    /* Utility statements, in the order of the calls. A `run_` function returns false to leave the work to PostgreSQL.
     */

    void (*prepare_utility)(Node *statement);
    bool (*run_vacuum)(PlannedStmt *planned, const char *text, ProcessUtilityContext context);
    void (*begin_utility)(Node *statement);
    bool (*run_copy)(Node *statement, const char *text, QueryCompletion *completion);
    void (*end_utility)(Node *statement);

    /* Sessions and workers. */

    /* Ends a new session that has come before the server was ready. */
    void (*admit_session)(void);
    /* Prepares a background worker that will run DDL. */
    void (*prepare_worker)(void);
    /* Sends a status request to each server, this one too, and returns the replies. */
    StringInfoData (*ask_servers)(StatusKind kind, void *body, int length);
    /* Tells the other servers that the database has an index to train. Returns whether this server is to train it. */
    bool (*share_training)(void);
} ServerMethods;

/* Set once, at the server's start. */
extern const ServerMethods *server_methods;
