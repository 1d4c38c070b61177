/* Replication slots, which all servers share. No rollback undoes their changes, as in PostgreSQL. */

#pragma once

#include "records.h"

#include "nodes/pg_list.h"

/* Slots store these numbers. */
typedef enum { PLUGIN_PGOUTPUT, PLUGIN_TEST_DECODING, PLUGIN_WAL2JSON } Plugin;

/* A stored slot, in the byte order of the machine. */
typedef struct {
    NameData name;
    XLogRecPtr confirmed;
    XLogRecPtr restart; /* Only shown. Debezium wants it before the last commit that it has confirmed. */
    uint64 incarnation; /* The incarnation of the store's table, which a restore replaces. */
    uint64 snapshot;    /* The random name under which its maker exports its first moment, or 0. */
    TimestampTz saved;
    uint64 seat; /* With `pid`, the backend that has it, or 0. */
    int32 pid;
    Oid database;
    bool is_ready; /* No open transaction has left a change out. */
    bool is_temporary;
    bool is_lost;
    bool fails_over; /* Only shown, since every slot fails over. */
    uint8 plugin;
    char unused[3];
} Slot;

StaticAssertDecl(sizeof(Slot) == 128, "this is a stored format");

void slots_init(void);

/* Whether this database has a slot that needs the transaction's changes. Without any slot it takes no request. */
bool slots_are_listening(void);
/* After that has said yes: whether one of these slots has a plugin without publications, which gets all tables. */
bool slots_want_all_tables(void);
/* Has this server's backends look again, and waits for the transactions of a database that may not have. */
void slots_await_writers(Oid database);

/* Returns the slots of all databases. */
List *slots_read(void);

/* Returns a slot of this database that isn't lost, and raises PostgreSQL's error for any other. */
Slot slot_read(const char *name);
/* Like slot_read, but another backend may be using the slot. */
Slot slot_read_active(const char *name);
/* Creates a slot as `wanted` describes it. It starts where `source` stands, or at the present for NULL. */
Slot slot_create(Slot wanted, const char *source);
void slot_drop(const char *name, bool waits);
void slot_set_failover(const char *name, bool fails_over);

/* Runs a reader, and confirms the LSN that it returns. It has the slot alone, as long as it confirms once a minute. */
void slot_use(const char *name, XLogRecPtr (*read)(const Slot *, void *), void *state);
void slot_confirm(const char *name, XLogRecPtr lsn, XLogRecPtr restart);

/* Gives a slot up, unless it has moved since. */
void slot_lose(const Slot *slot);

/* Drops a database's slots, in the transaction that drops the database. */
void slots_drop_in(Oid database);

/* The name under which a new slot exports its moment, and the moment of such a name, or MOMENT_NEW for another kind. */
char *slot_snapshot_name(const Slot *slot);
Moment slot_snapshot_moment(const char *name);

/* The trimmer says when it ends, so that a later backend starts the next. */
void slots_forget_trimmer(int code, Datum argument);
