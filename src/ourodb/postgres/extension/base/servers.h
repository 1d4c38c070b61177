/* How far this server has followed the others. docs/internals/servers.md has the rules. */

#pragma once

#include "postgres.h"

#include "datatype/timestamp.h"

/* Whether the cluster is a standby, whose servers store nothing; and if so, its id. They never change while a server runs. */
extern bool is_standby;
extern char *standby_id;

/* Whether this process only repeats what others have done. Its changes of the local catalog go nowhere. */
extern bool is_follower;

void servers_init(void);

/* The moment as of which a new server adopts all catalogs. */
uint64 servers_catalog_moment(void);

/* The entries of the catalog's log: the last that a moment of this server covers, and the last in its catalog. */
void servers_note_head(uint64 entry);
void servers_note_adopted(uint64 entry);
uint64 servers_head(void);
uint64 servers_adopted(void);

/* The latest answer of the timestamp oracle. The server's last moment is never later. */
typedef struct {
    uint64 moment;
    uint64 era;
} OracleTime;

void servers_note_timestamp(OracleTime timestamp);
OracleTime servers_last_timestamp(void);

void servers_await_entry(uint64 entry);
/* Waits until this server has adopted the catalog's head. A follower doesn't wait. */
void servers_await_head(void);

/* The latest time of a commit that this server has made or adopted. Its last moment may be earlier. */
void servers_note_commit(uint64 time);
uint64 servers_last_commit(void);

/* Counts the times that a lock proxy on this server has begun to release locks. */
void servers_note_release(void);
uint64 servers_release_count(void);

void servers_open(void);
bool servers_were_open_at(TimestampTz time);
