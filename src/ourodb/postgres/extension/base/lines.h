/* A line is one socket to a gateway, with the requests and answers on their way. */

#pragma once

#include "bytes.h"

#include "lib/stringinfo.h"
#include "port/pg_bswap.h"

enum { LINE_POLL_MS = 200 };

typedef struct {
    pgsocket socket;
    bool is_open;
    bool is_main; /* It carries PostgreSQL's transaction. */
    bool is_broken;
    bool is_committing;
    bool is_extra;       /* It leads to another process of the machine than the server's node. */
    uint64 named_moment; /* The moment and the head of the last VERB_HEARD. */
    uint64 named_head;
    uint32 named_count;
    uint32 number;              /* The number of the last request. */
    Verb verb;                  /* The verb of the last request. */
    SubTransactionId savepoint; /* The highest savepoint that has locked or loaded, if any. */
    StringInfoData outbox;
    StringInfoData inbox;
    int owed_bytes; /* The unread bytes of an answer that bypasses the inbox. An interrupt drops them. */
} Line;

/* A request's head has two numbers, whose meaning depends on its verb. */
typedef struct {
    Verb verb;
    int mode;
    int flags;
    union {
        uint32 count;
        uint32 process;         /* HELLO */
        uint32 rows_max;        /* SCAN */
        uint32 savepoint;       /* LOCK, UNLOCK */
        uint32 fate_count;      /* COMMIT */
        uint32 unit;            /* SIZE */
        uint32 seed;            /* SAMPLE */
        uint32 held_count;      /* BROADCAST_LOCKS */
        uint32 proxies_started; /* WATCH */
        uint32 recipient;       /* STATUS */
        uint32 has_reply;       /* SERVE_STATUS */
    };
    union {
        uint64 moment;
        uint64 seat;         /* HELLO */
        uint64 xid;          /* LOCK */
        uint64 fraction;     /* SAMPLE */
        uint64 entry;        /* BROADCAST_LOCKS, ADOPT */
        uint64 server;       /* WATCH */
        uint64 lock_request; /* LOCK_PROXY */
    };
    Size cell_bytes;
} Request;

typedef struct {
    uint32 number;
    Status status;
    int flags;
    union {
        uint64 moment;
        uint64 level;      /* LEVEL */
        uint64 bytes;      /* SIZE */
        uint64 blocks;     /* SAMPLE */
        uint64 holder_xid; /* LOCK, while it waits */
    };
    StringInfoData cells;
} Answer;

/* The round trips between nodes that this backend's answers have waited for. */
extern uint32 line_trip_count;

/* Returns the size of the pairs as cells. */
Size size_of_pairs(const Pair *pairs, int count);

/* A request is a head, and then as many bytes of cells as that names. */
void line_add_head(Line *line, Request request);
void line_add_cell(Line *line, Bytes cell);
void line_add_pairs(Line *line, const Pair *pairs, int count);
/* Adds a whole request, whose cells are the pairs' keys. */
void line_add_request(Line *line, Request request, const Pair *pairs, int count);

/* Sends the outbox. It raises nothing, since an abort sends too. The next wait reports a failure. */
void line_flush(Line *line);

/* Whether some bytes have come in time. */
bool line_fill_inbox(Line *line, int timeout_ms);
/* Returns the next answer to any request. */
Answer line_receive(Line *line);
/* Sends the outbox, and returns the next answer to the last request. */
Answer line_await(Line *line);

/* Returns the answer, or raises its error if it is a refusal. */
Answer answer_accepted(Answer answer);

/* As pq_getmsgbytes, without a call for each cell. */
static inline const char *take_bytes(StringInfo cells, int length) {
    if (length > cells->len - cells->cursor) elog(ERROR, "an answer of the gateway is cut off");
    cells->cursor += length;
    return cells->data + cells->cursor - length;
}

static inline Bytes take_cell(Answer *answer) {
    int32 length;
    memcpy(&length, take_bytes(&answer->cells, sizeof length), sizeof length);
    length = pg_ntoh32(length);
    return length < 0 ? NO_BYTES : (Bytes){take_bytes(&answer->cells, length), length};
}

static inline bool has_cells(const Answer *answer) { return answer->cells.cursor < answer->cells.len; }

static inline uint64 word_in(Bytes cell, int offset) {
    if (!cell.data || cell.length < offset + (int)sizeof(uint64))
        elog(ERROR, "an answer of the gateway lacks a number");
    return bytes_word(cell, offset);
}
