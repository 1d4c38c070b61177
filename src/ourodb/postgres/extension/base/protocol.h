/* The verbs, statuses, bounds and keys that the extension shares with the node. kv/messages/protocol.py explains them.
 *
 * Don't edit this file: `python -m tests.postgres.protocol_header` writes it from the constants in Python.
 */

#pragma once

typedef enum {
    VERB_HELLO = 1,
    VERB_MOMENT = 2,
    VERB_GET = 3,
    VERB_SCAN = 4,
    VERB_LOCK = 5,
    VERB_UNLOCK = 6,
    VERB_COMMIT = 7,
    VERB_LOAD = 8,
    VERB_LEVEL = 9,
    VERB_SIZE = 10,
    VERB_READ_SET = 11,
    VERB_FLUSH = 12,
    VERB_SHARDS = 13,
    VERB_SAMPLE = 14,
    VERB_HEARD = 15,
    VERB_COUNT = 16,
    VERB_BROADCAST_LOCKS = 17,
    VERB_ADOPT = 18,
    VERB_WATCH = 19,
    VERB_NOTIFY = 20,
    VERB_LISTEN = 21,
    VERB_STATUS = 22,
    VERB_SERVE_STATUS = 23,
    VERB_GLOBAL_LOCK = 24,
    VERB_GLOBAL_UNLOCK = 25,
    VERB_BEGIN_XID = 26,
    VERB_END_XID = 27,
    VERB_LOCK_PROXY = 28,
    VERB_CHANGES = 29,
} Verb;

typedef enum {
    ANSWER_OK = 0,
    ANSWER_WAITING = 1,
    ANSWER_BUSY = 2,
    ANSWER_ABORTED = 3,
    ANSWER_HISTORY_GONE = 4,
    ANSWER_TOO_LARGE = 5,
    ANSWER_DISK_FULL = 6,
    ANSWER_FAILED = 7,
    ANSWER_STOPPING = 8,
    ANSWER_DEADLOCK = 9,
    ANSWER_UNSERIALIZABLE = 10,
    ANSWER_RELAYED = 11,
    ANSWER_INVALID = 12,
    ANSWER_ENDED = 13,
    ANSWER_READ_ONLY = 14,
} Status;

enum {
    MODE_KEY_SHARE = 0,
    MODE_SHARE = 1,
    MODE_NO_KEY_UPDATE = 2,
    MODE_UPDATE = 3,
};

enum {
    SHARDS_SHOW = 0,
    SHARDS_SPLIT = 1,
    SHARDS_PLACE = 2,
    SHARDS_INHERIT = 3,
    SHARDS_BORDERS = 4,
    SHARDS_FOLLOW = 5,
};

enum {
    FLAG_BACKWARD = 1,
    FLAG_NO_WAIT = 2,
    FLAG_IF_PRESENT = 4,
    FLAG_IF_ABSENT = 8,
    FLAG_GIVE_UP = 16,
    FLAG_IS_OPEN = 32,
    FLAG_UPGRADE = 64,
    FLAG_WITH_TIMES = 128,
    FLAG_LASTING = 256,
    FLAG_PAST = 512,
    FLAG_WITH_HEAD = 1024,
    FLAG_FIRST_FREE = 2048,
    FLAG_REPLAYER = 4096,
    FLAG_EACH = 8192,
    FLAG_EARLY = 16384,
    FLAG_PATIENT = 32768,
};

enum {
    FLAG_MORE = 1,
};

enum {
    REQUEST_HEAD_BYTES = 24,
    ANSWER_HEAD_BYTES = 20,
    SPACE_BYTES = 8,
    SHARD_CELLS = 7,
    FRACTION_BITS = 52,
    XID_BITS = 32,
    LOCAL_PID_BITS = 22,
    KEY_BYTES_MAX = 16384,
    VALUE_BYTES_MAX = 3145728,
    COMMIT_BYTES_MAX = 67108864,
    GET_KEYS_MAX = 1024,
    SCAN_KEYS_MAX = 4096,
    TRANSACTION_KEYS_MAX = 1000000,
    LOCK_PROXIES_MAX = 128,
    DEADLOCK_MS = 1000,
    BLOCK_XIDS = 1048576,
    XIDS_APART = 70254592,
    XID_OUTCOMES_KEPT = 67108864,
    HISTOGRAM_STEPS = 128,
    CLIENT_CERTIFICATE_KEPT_SECONDS = 86400,
    SLOW_SLOTS = 100,
    STATEMENT_SLOTS = 1024,
    STATEMENT_TEXT_BYTES = 1024,
    SESSIONS_LISTED_MAX = 300,
    TABLE_SLOTS = 2048,
};

#define MOMENT_NEW UINT64CONST(0x0)
#define MOMENT_NEWEST UINT64CONST(0xffffffffffffffff)

#define VALUE_MOVED ((Bytes){"", 0})
#define FATE_MADE ((Bytes){"m", 1})
#define FATE_DROPPED ((Bytes){"d", 1})
#define HEAD_KEY ((Bytes){"\0\0\0\0\0\0", 6})
#define ENTRIES_PREFIX ((Bytes){"\0\0\0\0\0\0\0\4", 8})
#define FORMAT_KEY ((Bytes){"\0\0\0\0\0\0\0\1format", 14})
#define GLIBC_KEY ((Bytes){"\0\0\0\0\0\0\0\1locale", 14})
#define OID_CEILING_KEY ((Bytes){"\0\0\0\0\0\0\0\3", 8})
#define XID_CEILING_KEY ((Bytes){"\0\0\0\0\0\0\0\1xids", 12})
#define XID_BASE_KEY ((Bytes){"\0\0\0\0\0\0\0\1xids/base", 17})
#define XID_COUNTER_KEY ((Bytes){"\0\0\0\0\0\0\0\1xids/sequence", 21})
#define OPEN_XIDS_PREFIX ((Bytes){"\0\0\0\0\0\0\0\1xids/open/", 18})
#define ABORTED_XIDS_PREFIX ((Bytes){"\0\0\0\0\0\0\0\1xids/aborted/", 21})
#define COMMITTED_XIDS_PREFIX ((Bytes){"\0\0\0\0\0\0\0\1xids/committed/", 23})
#define LOCAL_XIDS_PREFIX ((Bytes){"\0\0\0\0\0\0\0\1xids/local/", 19})
#define POSITIONS_PREFIX ((Bytes){"\0\0\0\0\0\0\0\1replayed/", 17})
#define COUNTERS_KEY ((Bytes){"\0\0\0\0\0\0\0\1counters/", 17})
#define SETTINGS_PREFIX ((Bytes){"\0\0\0\0\0\0\0\1setting/", 16})
