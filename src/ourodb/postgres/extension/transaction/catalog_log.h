/* The entries of the catalog's log, which bring a commit's DDL to the other servers.
 *
 * An entry is a run of pairs, cut into pieces: the commit's own pairs of the catalog, and *notes*. A note's key is
 * ENTRIES_PREFIX, its NoteKind, and the object.
 */

#pragma once

#include "../base/bytes.h"
#include "buffer.h"

/* The kinds of notes. */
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

/* The flags of a relation's row in pg_class that travel as a note. PostgreSQL sets some of them in place, and each
 * server's VACUUM may clear its own.
 */
typedef struct {
    bool has_index;
    bool has_rules;
    bool has_triggers;
} RelationFlags;

/* Adds a note to the transaction's entry, which no savepoint undoes. OIDs have the byte order of the machine. */
void catalog_log_note(NoteKind kind, Bytes object, Bytes value);

/* The commit gets an entry even if it has only notes. */
void catalog_log_require_entry(void);
bool catalog_log_is_required(void);

/* Locks the head, which is the key with the last entry's number, and adds the next entry of the catalog's log (this
 * commit's DDL, for the other servers) to the ascending writes of a commit. Returns the entry's number, or 0 without
 * DDL. `fate_count`: how many key prefixes of tables and indexes the commit creates or drops.
 */
uint64 catalog_log_add(int fate_count, Pair **writes, int *write_count);

void catalog_log_end(void);

/* Returns the key-value pairs of one entry of the catalog's log, given the pieces into which it was cut for storing. */
List *catalog_log_decode(const Bytes *pieces, int count);

/* The object of a note of this kind, or NO_BYTES for any other pair. */
Bytes catalog_log_object(const Pair *pair, NoteKind kind);
