/* The feed as the store has it. This is a stored format; docs/internals/sql-feed.md has the design.
 *
 * Its keys begin with the space `0 | 5`, and their numbers are big-endian:
 *
 *   'p' | database | place | seat | u32   a piece of a long list
 *   'r' | database | seat | place         a record: its RecordHead, and the list unless that is long
 *   's' | name                            a Slot (slots.h)
 *
 * A *list* has a transaction's items, each `u32 length | kind | body`. Numbers are big-endian, names end with a zero,
 * and all text has the database's encoding:
 *
 *   ITEM_TABLE      u32 table | its description (publications.h), for the later items
 *   a row's change  u32 table | u8 Match for each publication | u8 whether readers get the old row | old row | new row
 *   ITEM_TRUNCATE   u8 options as in pgoutput | u32 of each table
 *   ITEM_MESSAGE    u8 whether it is transactional | prefix | content
 *
 * A row is as in pgoutput, with all attributes of the table, or with none.
 */

#pragma once

#include "../base/gateway.h"

#include "access/xlogdefs.h"

typedef enum { FEED_PIECE = 'p', FEED_RECORD = 'r', FEED_SLOT = 's', FEED_TRIMMER = 't' } FeedKeyKind;

typedef enum { ITEM_INSERT, ITEM_UPDATE, ITEM_DELETE, ITEM_TRUNCATE, ITEM_TABLE, ITEM_MESSAGE } ItemKind;

enum { ALL_ACTIONS = 1 << ITEM_INSERT | 1 << ITEM_UPDATE | 1 << ITEM_DELETE | 1 << ITEM_TRUNCATE };

enum { TRUNCATE_CASCADES = 1, TRUNCATE_RESTARTS = 2 };

/* Which of a change's rows pass a publication's filter. */
typedef enum { MATCH_OLD = 1, MATCH_NEW = 2 } Match;

/* Orders the records of one server. Neither number ever falls. */
typedef struct {
    Moment after; /* The commit's time is later. */
    uint64 number;
} FeedPlace;

/* The stored head of a record, in the byte order of the machine. */
typedef struct {
    FeedPlace floor; /* The server's records before this place have committed no later than this one, or never do. */
    FeedPlace pieces;
    uint64 item_count;
    uint32 piece_count;
    TransactionId xid;
} RecordHead;

StaticAssertDecl(sizeof(RecordHead) == 48, "this is a stored format");

typedef struct {
    Oid database;
    uint64 seat;
    FeedPlace place;
    Moment time;
    RecordHead head;
    Bytes list;
} FeedRecord;

/* An LSN is four times a timestamp. These return the LSN of the commit at that time, and the one behind it. */
static inline XLogRecPtr lsn_of_commit(Moment time) { return 4 * time; }
static inline XLogRecPtr lsn_behind(Moment time) { return 4 * time + 2; }
/* The last time whose commit precedes an LSN. */
static inline Moment time_before(XLogRecPtr lsn) { return lsn > 0 ? (lsn - 1) / 4 : 0; }
static inline char *lsn_text(XLogRecPtr lsn) { return psprintf("%X/%X", LSN_FORMAT_ARGS(lsn)); }

Bytes feed_prefix(FeedKeyKind kind);
Bytes feed_prefix_in(FeedKeyKind kind, Oid database);
Oid feed_database_of(Bytes key);
Bytes feed_record_key(Oid database, uint64 seat, FeedPlace place);
Bytes feed_piece_key(const FeedRecord *record, uint32 number);

/* Decodes a pair of gateway_scan_timed. The list stays in the pair's memory. */
FeedRecord feed_record_in(Pair pair);

/* The first pair in some ascending spans, which it shrinks. It has no key if there is none. */
Pair feed_first_in(Span *spans, int count);
