/* The inner bounds: sizes at which the extension changes its way of working, but not its answers.
 *
 * Each has a tiny twin, which -DOURODB_TINY_BOUNDS chooses, so that tests cross it with a few rows. A limit that users
 * see as an error, or that belongs to a stored format, stands beside the code that keeps it.
 */

#pragma once

#include "protocol.h"

#ifdef OURODB_TINY_BOUNDS
#define BOUND(usual, tiny) (tiny)
#else
#define BOUND(usual, tiny) (usual)
#endif

/* Requests to the gateway. */
enum {
    BATCH_KEYS_MAX = BOUND(1000, 3),   /* Rows in a batch, and keys in one read. The gateway reads no more. */
    BATCH_CLAIMS_MAX = BOUND(8000, 7), /* Keys and guards that a batch of rows claims in all its indexes. */
    CHUNK_BYTES = BOUND(64 << 10, 96), /* A long request goes to the socket in such parts. */
};

/* Scans. */
enum {
    FIRST_PAGE_ROWS = BOUND(64, 2),
    PAGE_GROWTH = BOUND(4, 2),
    PAGE_ROWS_MAX = BOUND(SCAN_KEYS_MAX, 7),
    COMBINATIONS_MAX = BOUND(100 * 1000, 4), /* Combinations of the values that a search lists. */
    STREAM_AHEAD_BYTES = 1024,               /* How far ahead a walk over many rows asks for memory. */
    SKIP_PROBE_SEEKS = BOUND(16, 3),         /* After so many seeks, a skip scan tries a full page. */
    PREFILTER_CREDIT_MAX = BOUND(32, 2),
    PREFILTER_REST_ROWS = BOUND(1024, 3),
    LOCK_AHEAD_ROWS_MIN = BOUND(4, 2),
    SAVED_REQUEST_ROWS = 1000,              /* A batch may read so many rows for each request that it saves. */
    NOTED_PARENTS_MAX = BOUND(1 << 26, 40), /* The triggers of a table's further changed rows go one by one. */
    PREFETCH_BYTES_MAX = BOUND(8 << 20, 64 << 10),
    ROW_BUFFER_BYTES = PREFETCH_BYTES_MAX / 8,
    SORTED_FETCH_BYTES = BOUND(16 << 20, 2 << 10), /* Scattered rows that a scan means to fetch in key order. */
    SORTED_FETCH_MEMORY_BYTES_MAX = BOUND(2 * SORTED_FETCH_BYTES, 32 << 10), /* If they take more, it gives that up. */
    KEPT_BYTES_MAX = BOUND(16 << 20, 400), /* Further rows that a ctid names go to a file. */
    PROVISIONAL_ROWS_MAX = BOUND(32, 4),   /* The last kept rows that can still be discarded. */
    /* Rows whose ctid stays the same in a transaction. A reader's further rows go unkept, and a writer's are refused. */
    IDENTITIES_MAX = BOUND(7 * 1000 * 1000, 3000),
};

/* The parts of a parallel scan. */
enum {
    PART_BLOCKS = BOUND(256, 1),       /* A sample makes one in so many blocks a bound between parts. */
    PART_BOUNDS_MAX = BOUND(32, 3),    /* A scan keeps so many bounds of one sample. */
    PART_BOUND_BYTES = BOUND(128, 20), /* A bound has only so much of its key. */
    PART_KEY_BYTES = BOUND(1024, 24),  /* A process that reaches a longer key keeps the rest of its part to itself. */
    OPEN_PARTS_MAX = BOUND(16, 2),     /* So many requests of one scan can be on their way. */
};
_Static_assert((int)PART_BOUND_BYTES <= PART_KEY_BYTES, "a part's first next key is a bound");

/* A batch for the children of an Append. */
enum {
    APPEND_FIRST_SPANS = BOUND(16, 2),
    APPEND_SPANS_MAX = BOUND(256, 5),
    APPEND_ROWS_MAX = 5 * PAGE_ROWS_MAX,
};

/* Searches of GIN indexes. */
enum {
    FEW_CANDIDATES = BOUND(16, 1),  /* So many rows cost less than the entries of a further term. */
    EARLY_TERMS_MAX = BOUND(64, 3), /* Terms that are each tested for deciding a search. */
};

/* GiST indexes. */
enum {
    GROUP_HEAD_ROWS = BOUND(16, 2),   /* A search reads so many entries of a level before it turns to its cells. */
    LARGE_GROUP_ROWS = BOUND(128, 2), /* A search among many groups skips one with so many entries in a page. */
    GROUP_SPANS_MAX = BOUND(128, 5),  /* It reads so many spans in one request, and so many entries. */
    GROUP_ROWS_MAX = 2 * PAGE_ROWS_MAX,
    COVERING_CELLS_MAX = BOUND(32, 8), /* Cells in a covering with three axes. One with fewer axes has half as many. */
    NEAREST_PAGE_ROWS = BOUND(32, 4),
    CELL_LOCKS_MAX = BOUND(8192, 128), /* Beyond these, a transaction takes whole guards where they are free. */
};

/* Vector indexes. */
enum {
    CENTRES_BYTES_MAX = BOUND(64 << 20, 8 << 10), /* A backend that has more drops all at its transaction's end. */
    TRAINING_DATABASES_MAX = 256,                 /* A further one gets into the trainer's queue by a later use. */
    TRAINING_INDEXES_MAX = 1024,                  /* The trainer remembers its attempts on so many indexes. */
    TRAINING_FAILURES_MAX = 3,                    /* After so many failed attempts on one index, it warns. */
};

/* Long values. */
enum {
    INLINE_BYTES_MAX = BOUND(2000, 1),         /* A value that is longer after compression lies apart from its row. */
    MAIN_BYTES_MAX = BOUND(64 << 10, 8 << 10), /* So much of the columns with STORAGE MAIN stays inside a row. */
    VALUE_CHUNK_BYTES = BOUND(16000, 1024),    /* A longer value lies in chunks. Two fill a page of the cache. */
    BATCHED_BYTES_MAX = BOUND(256 << 10, 4 << 10),      /* A longer one is read by itself, and only as far as needed. */
    READ_CHUNKS_MAX = BOUND(32, 2),                     /* Its chunks in one request. They fit one answer. */
    UNLOADED_VALUE_BYTES_MAX = BOUND(1 << 20, 4 << 10), /* In a new space, a longer one goes straight to the store. */
    HUGE_VALUE_BYTES = BOUND(VALUE_BYTES_MAX, 8 << 10), /* A commit with a longer one may be flushed for that. */
    RECENT_HANDLES_MAX = BOUND(1 << 16, 16),
    BLOCK_HANDLES = BOUND(128, 4), /* Handles in one read from their file. */
    LONG_BATCH_BYTES = BOUND(1 << 20, 8 << 10),
    FETCHED_BYTES_MAX = BOUND(16 << 20, 24 << 10),
};

/* The cache. */
enum {
    CACHE_PAGE_BYTES = BOUND(32 << 10, 512),
    CACHE_PAGES_MIN = 8,
    CACHE_PAGES_MAX = BOUND(1 << 18, 16), /* A new page moves half of their array. */
    CACHE_READ_BYTES_MAX = BOUND(256 << 10, 400),
    CACHE_EXPECTED_KEYS_MAX = BOUND(32, 2),
    CACHE_DELETED_US = BOUND(200 * 1000, 10), /* So long a deleted key keeps its own time, for earlier moments. */
    CACHE_IDLE_KEYS_MAX = BOUND(64, 2),       /* A scan that has passed so many older ones removes them. */
    CACHE_HOLE_ROWS = BOUND(32, 2), /* A scan that meets so many holes, with fewer rows between them, joins them. */
    PENDING_SPANS_MAX = BOUND(128, 4),
    NEIGHBOUR_HOLES_MAX = BOUND(256, 3), /* No request for neighbours follows one with more misses. */
    NEIGHBOUR_ROWS = BOUND(1024, 8),     /* Rows in the shortest request for neighbours. */
};

/* Huge pages. */
enum {
    HUGE_PAGE_BYTES = 2 << 20,
    HUGE_MEMORY_BYTES_MIN = BOUND(4 << 20, 4 << 10), /* A smaller cache gets none. */
    HUGE_AHEAD_BYTES_MAX = 64 << 20,
};

/* The transaction's buffer. */
enum {
    MEMORY_CHECK_BYTES = BOUND(1 << 20, 1 << 10),
    BLOCK_BYTES_MAX = BOUND(1 << 20, 8 << 10),
    SPILL_FROM_BYTES = BOUND(48 << 20, 96 << 10), /* The memory from which a transaction spills. */
    SPILL_SEGMENT_BYTES = BOUND(32 << 20, 1),
    TREE_NODE_BYTES = BOUND(4096, 160),
    TREE_KEY_BYTES_MAX = BOUND(502, 14), /* So much of a key has a copy in its node. */
    READ_SPANS_MAX = BOUND(4096, 4),     /* A serializable transaction that has read more joins neighbouring ones. */
    EARLY_CHECK_KEYS = BOUND(4096, 40),  /* One that has read more has its reads checked before its commit, too. */
    LARGE_COMMIT_BYTES = BOUND(4 << 20, 512), /* A larger commit first loads the spaces that it made. */
};

/* Flushes of large transactions. */
enum {
    FIRST_FLUSH_KEYS =
        BOUND(TRANSACTION_KEYS_MAX, 24), /* More locks or writes are flushed, or fewer by the settings. */
    NEXT_FLUSH_KEYS = BOUND(16384, 12),  /* The threshold after the first flush of locks. */
    FLUSH_FROM_BYTES = BOUND(16 << 20, 16 << 10),
    FLUSH_KEYS_MAX = BOUND(4096, 20), /* Writes in one request. It also ends once it has FLUSH_BYTES. */
    FLUSH_BYTES = BOUND(2 << 20, 4 << 10),
    UNFLUSHED_WRITE_BYTES_MAX = 64, /* A space with one write of this size leaves it to the commit. */
};

/* COPY, index builds and rewrites, which load new spaces into the store before the commit. */
enum {
    LOAD_BYTES = BOUND(1 << 20, 256),       /* A space that has this much in the buffer is loaded. */
    NEXT_LOAD_BYTES = BOUND(11 << 18, 384), /* The threshold after a space's first load. */
    CROWDED_BYTES = BOUND(8 << 20, 1 << 10),
    CROWDED_LOAD_BYTES = BOUND(32 << 10, 64), /* The threshold once all spaces exceed CROWDED_BYTES. */
    PIECE_BYTES = BOUND(3 << 20, 200),
    PIECE_KEYS_MAX = BOUND(32768, 7),
    MERGED_KEYS_MAX = BOUND(8192, 5),         /* Keys in a piece among loaded ones, which costs reads. */
    EMPTY_TABLE_BYTES = BOUND(2 << 20, 300),  /* A lone COPY of this much moves an empty table to new spaces. */
    FULL_BYTES_MAX = BOUND(1 << 30, 2 << 10), /* Any COPY does so then, or sooner by --postgres-keys. */
    COPY_CLAIMS_MAX = BOUND(1 << 19, 100),    /* A COPY locks its unique keys once it has so many. */
    COPY_IN_PLACE_CLAIMS = BOUND(7000, 100),  /* The same once it knows that it can't load its table. */
    REPAIR_ENTRIES_MAX = BOUND(32, 2),        /* Entries in one commit that repairs an index. */
};

/* Large objects. */
enum {
    FIRST_OBJECT_PAGES = BOUND(16, 2),        /* Pages in a scan's first request. pg_dump reads eight at a time. */
    LOCKED_PAGES_MAX = BOUND(256, 2),         /* Pages in one request for locks, whose answer has their bytes. */
    DELETED_OBJECT_ROWS_MAX = BOUND(5000, 7), /* Catalog rows that one commit of the migration deletes. */
};

/* The feed. */
enum {
    FEED_PIECE_BYTES = BOUND(256 << 10, 300), /* A longer list lies apart from its record. */
    FEED_COMMIT_PIECES = BOUND(4, 2),         /* Its pieces in one commit. */
    FEED_PAGE_RECORDS = BOUND(512, 3),
};

/* The catalog and sequences. */
enum {
    SCAN_PAIRS_MAX = BOUND(2000, 11),
    COUNTED_NUMBERS_MAX = BOUND(1024, 4),      /* Numbers in one request to a sequence's leader. */
    NOTIFICATIONS_MAX = BOUND(2048, 2),        /* Notifications in one message to the other servers. */
    NOTIFICATION_BYTES_MAX = 128 << 10,        /* Such a message ends once its texts exceed this. */
    DELIVERY_PREFIX_BYTES = BOUND(256, 9),     /* So much of a key begins the key of its delivery lock. */
    ENTRY_PIECE_BYTES = BOUND(256 << 10, 700), /* The size of a piece in the catalog's log. */
};

_Static_assert((int)BATCH_KEYS_MAX <= GET_KEYS_MAX, "one answer can hold a batch");
_Static_assert((int)CHUNK_BYTES >= 2 * REQUEST_HEAD_BYTES, "the outbox holds a request behind HELLO");

/* A statement reuses the other servers' wait events and blockers for so long. */
enum { WAITS_FRESH_MS = 100 };

/* The stored counters of tables and indexes. */
enum {
    COUNTERS_TURN_MS = 5000,
    COUNTERS_SAVE_MS = 45 * 1000, /* An idle session takes another 10 s to report its scans. */
    URGENT_CHANGES_MIN = 50, /* A table with so many changes, and one in so many rows, is saved at the next turn. */
    URGENT_CHANGE_PARTS = 100,
    COUNTERS_POLL_MS = 10,
    COUNTERS_READ_MS = 10 * 1000,   /* So long a reader looks for an instant at which no server saves. */
    LAST_COUNTERS_MS = 2000,        /* So long a stopping server waits for its sessions' last counts. */
    STATUS_LINGER_MS = 4000,        /* So long it answers status requests while it saves them. */
    SHARES_SAVE_MS = 5 * 60 * 1000, /* A crash loses so much of a server's pg_stat_statements and pg_stat_database. */
    SHARE_PIECE_BYTES = BOUND(128 << 10, 200),
    SENT_TEXTS_BYTES_MAX = 16 << 20,  /* The statements' texts in one server's reply, which gateways hold in memory. */
    STORED_TEXTS_BYTES_MAX = 2 << 20, /* Those in a stored share. A reset may rewrite all shares in one commit. */
};

/* Samples of blocks. */
enum {
    SAMPLE_ROWS_PER_BLOCK = 3, /* So many rows of each block end up in ANALYZE's sample. */
    SAMPLE_BLOCKS_MIN = 300,
    SAMPLE_SPANS_MAX = BOUND(96, 3), /* Blocks in one scan. */
    SAMPLE_WRITTEN_PARTS = 20,       /* A transaction that has written more than one in so many rows reads them all. */
    VACUUM_SAMPLE_ROWS = 30 * 1000,
    TABLESAMPLE_ROWS_MIN = BOUND(1000, 10), /* A smaller table is read whole, as is one for a greater percentage. */
    TABLESAMPLE_PERCENT_MAX = 25,
    TABLESAMPLE_SPARE_ROWS = 256, /* SYSTEM_ROWS chooses among twice its rows, and so many more. */
};

/* So long a rollback waits until all servers can see that its global id has ended. */
enum { XID_ABORT_WAIT_MS = 5000 };

/* Locks among the servers. */
enum {
    LOCK_ANSWER_MS = 5000,            /* How long beyond lock_timeout a lock waits for a server that doesn't answer. */
    BATCH_LOCKS_MAX = BOUND(2048, 5), /* Locks in one broadcast. */
    RELEASED_LOCKS_MAX = BOUND(512, 2), /* Locks in one request to the lock manager. */
    NAME_LOCKS_MAX = BOUND(64, 3),      /* A transaction's further names take no room in PostgreSQL's table of locks. */
    CHANGED_ROWS_MAX = BOUND(256, 3),   /* Locked rows of pg_class. For further ones, only a GRANT ON ALL waits. */
    MARKED_ROWS_MAX = BOUND(32, 3),     /* Catalog rows that queries lock. For further ones, the first commit wins. */
};

/* Shared timestamp requests. After a turn for a crowd, the next one waits a little for more. */
enum {
    TIMESTAMP_TIMEOUT_US = BOUND(10 * 1000, 500),
    TIMESTAMP_SLOW_US = BOUND(100 * 1000, 800),
    TIMESTAMP_CROWD_MIN = BOUND(2, 1),
    TIMESTAMP_CROWD_MAX = BOUND(16, 3),
    TIMESTAMP_GATHERING_US = BOUND(800, 50),
};
