/* Keeps the numbers that this backend has taken and not used.
 *
 * A sequence with CACHE gives blocks of that size, which last as in PostgreSQL. Otherwise a statement that takes many
 * numbers gets *blocks* of twice the size each. They last only a moment, and the statement gives the rest back. So the
 * numbers rise over all servers, and a lone client sees no gap.
 *
 * Another session may take a higher number while a block lasts. That must not show, so the block ends once its backend
 * may have heard of that session: by a lock, a newer moment, or a wait.
 */

#include "counters.h"

#include "../base/gateway.h"
#include "../format/catalog_keys.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_sequence.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/hsearch.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

/* A block ends after a while, lest a slow statement use numbers far below those of other sessions. But a large one must
 * last long enough to be used up, also on a busy machine. Otherwise the requests would grow with the time.
 */
enum { BLOCK_MS_MIN = 100, NUMBER_MS = 2 };

typedef struct {
    Oid sequence;
    RelFileNumber storage;
    FormData_pg_sequence options; /* They change only with the storage. */
    int64 last;                   /* The last number that was used. */
    int64 left;
    int64 size;
    uint64 ticket;
    uint64 observations; /* gateway_observation_count() before the request. */
    TimestampTz statement;
    TimestampTz time;
} Block;

typedef struct {
    SequenceValue value;
    int64 count;
} Counted;

static HTAB *blocks;
static bool has_rest;

static Block *block_of(Relation sequence) {
    HASHCTL layout = {.keysize = sizeof(Oid), .entrysize = sizeof(Block)};
    if (!blocks) blocks = hash_create("OuroDB sequences", 16, &layout, HASH_ELEM | HASH_BLOBS);
    Block *block = hash_search(blocks, &RelationGetRelid(sequence), HASH_FIND, NULL);
    if (block && block->storage == sequence->rd_locator.relNumber) return block;
    HeapTuple row = SearchSysCacheCopy1(SEQRELID, ObjectIdGetDatum(RelationGetRelid(sequence)));
    if (!row) elog(ERROR, "cache lookup failed for sequence %u", RelationGetRelid(sequence));
    block = hash_search(blocks, &RelationGetRelid(sequence), HASH_ENTER, NULL);
    *block = (Block){.sequence = RelationGetRelid(sequence), .storage = sequence->rd_locator.relNumber};
    block->options = *(Form_pg_sequence)GETSTRUCT(row);
    return block;
}

static bool is_cached(const Block *block) { return block->options.seqcache > 1; }

/* The request also gives back the rest of a block without CACHE. */
static Counted ask_in(Oid database, Block *block, int64 wanted) {
    const FormData_pg_sequence *options = &block->options;
    bool gives_back = block->left > 0 && !is_cached(block);
    if (gives_back) block->left = 0;
    StringInfoData request;
    initStringInfoExt(&request, 64);
    pq_sendint64(&request, options->seqincrement);
    pq_sendint64(&request, options->seqincrement > 0 ? options->seqmin : options->seqmax);
    pq_sendint64(&request, options->seqincrement > 0 ? options->seqmax : options->seqmin);
    pq_sendbyte(&request, options->seqcycle);
    pq_sendint64(&request, wanted);
    pq_sendint64(&request, gives_back ? block->ticket : 0);
    pq_sendint64(&request, block->last);
    Bytes key = catalog_key(database, KEY_SEQUENCE, block->storage);
    Bytes answer = gateway_count(key, (Bytes){request.data, request.len});
    Counted counted = {{bytes_word(answer, 0), answer.data[16]}, bytes_word(answer, 8)};
    if (counted.count > 0) block->ticket = bytes_word(answer, 17);
    return counted;
}

static Counted ask(Block *block, int64 wanted) { return ask_in(MyDatabaseId, block, wanted); }

NextNumber counter_take(Relation sequence) {
    Block *block = block_of(sequence);
    uint64 observations = gateway_observation_count();
    bool is_of_statement = block->statement == GetCurrentStatementStartTimestamp();
    int lasts_ms = Max(BLOCK_MS_MIN, NUMBER_MS * block->size);
    bool is_valid = is_of_statement && block->observations == observations &&
                    !TimestampDifferenceExceeds(block->time, GetCurrentTimestamp(), lasts_ms);
    if (block->left > 0 && (is_valid || is_cached(block))) {
        block->left--;
        block->last += block->options.seqincrement;
        return (NextNumber){block->last, .was_cached = is_cached(block), .last_value = block->last};
    }
    /* After an early end, the next block will hardly last longer. Nor will it be needed less: a statement of many rows
     * pauses for each batch of checks, and must not begin again with single numbers. Such a pause may come just after a
     * block has begun, so the size falls at most by half. A block that was nearly used up grows as usual, or each batch
     * would go on needing two.
     */
    bool grows = is_valid || (is_of_statement && block->left > 0 && 8 * block->left < block->size);
    int64 size = grows ? 2 * block->size : is_of_statement ? Max(block->size - block->left, block->size / 2) : 1;
    block->size = Max(1, Min(size, COUNTED_NUMBERS_MAX));
    Counted counted = ask(block, is_cached(block) ? block->options.seqcache : block->size);
    block->last = counted.value.last_value;
    block->left = Max(counted.count - 1, 0);
    block->observations = observations;
    block->statement = GetCurrentStatementStartTimestamp();
    block->time = GetCurrentTimestamp();
    has_rest |= block->left > 0 && !is_cached(block);
    uint64 cached_distance = is_cached(block) ? (uint64)block->left * block->options.seqincrement : 0;
    return (NextNumber){block->last, .is_past_end = counted.count == 0, .last_value = block->last + cached_distance};
}

/* The value tells of other sessions, whose earlier commits the next query must see. */
SequenceValue counter_read(Relation sequence) {
    gateway_expire_timestamp();
    return ask(block_of(sequence), 0).value;
}

SequenceValue counter_read_in(Oid database, RelFileNumber storage) {
    return ask_in(database, &(Block){.storage = storage, .options.seqincrement = 1}, 0).value;
}

Bytes counter_encode(SequenceValue value) {
    uint64 number = pg_hton64(value.last_value);
    return bytes_join((Bytes){(char *)&number, sizeof number}, (Bytes){(char *)&value.is_called, 1});
}

void counter_forget(Oid sequence) {
    Block *block = blocks ? hash_search(blocks, &sequence, HASH_FIND, NULL) : NULL;
    if (block) block->left = 0;
}

void counters_discard(void) {
    if (!blocks) return;
    HASH_SEQ_STATUS walk;
    hash_seq_init(&walk, blocks);
    for (Block *block; (block = hash_seq_search(&walk));) {
        if (is_cached(block)) block->left = 0;
    }
}

/* A rollback has ended the lock of an earlier statement's sequence, which may be gone. Its rest waits for its next use.
 */
void counters_end_statement(void) {
    if (!has_rest) return;
    has_rest = false;
    List *rests = NIL;
    HASH_SEQ_STATUS walk;
    hash_seq_init(&walk, blocks);
    for (Block *block; (block = hash_seq_search(&walk));) {
        bool is_rest = block->left > 0 && !is_cached(block);
        if (is_rest && block->statement == GetCurrentStatementStartTimestamp()) rests = lappend(rests, block);
    }
    foreach_ptr(Block, block, rests) {
        if (CheckRelationOidLockedByMe(block->sequence, RowExclusiveLock, false)) ask(block, 0);
    }
}
