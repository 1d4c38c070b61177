/* Gives rows their ctids, and finds a row by its ctid.
 *
 * A ctid holds a place and a number. Each transaction starts its numbers at random, so that a ctid which a client
 * brings from another transaction is refused, and not taken for another row. The place is in the highest bits, so our
 * ctids lie beyond the pages of any table under 4 TiB, and can be told from the bounds that a client computes.
 */

#include "ctids.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "buffer.h"

#include "access/xact.h"
#include "catalog/pg_trigger.h"
#include "common/hashfn.h"
#include "common/pg_prng.h"
#include "nodes/execnodes.h"
#include "storage/buffile.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"
#include "utils/resowner.h"

/* Applications take the higher ctid for the newer row, so the transaction's own versions add OWN. */
typedef enum { IN_MEMORY = 1, IN_FILE, BORROWED, OWN } Place;

enum { OFFSET_BITS = 15, NUMBER_BITS = 44 };

StaticAssertDecl((uint64)OWN << (NUMBER_BITS - OFFSET_BITS) == OBJECT_CTIDS_FIRST_PAGE, "no row has OWN alone");

#define NUMBER_MASK ((UINT64CONST(1) << NUMBER_BITS) - 1)

/* The key follows without its space, which a COPY may change, and then the value. */
typedef struct {
    uint64 seal; /* Tells the start of a record from any other place in the file. */
    Oid table;
    int key_length;
    int value_length;
    uint32 moment_number; /* Stands for the moment at which a scan has read the row; 0: unknown. */
} Record;

typedef struct {
    uint64 version;
    ItemPointerData ctid;
    bool is_locked;
    char status;
} Identity;

#define SH_PREFIX identities
#define SH_ELEMENT_TYPE Identity
#define SH_KEY_TYPE uint64
#define SH_KEY version
#define SH_HASH_KEY(table, key) murmurhash64(key)
#define SH_EQUAL(table, left, right) ((left) == (right))
#define SH_SCOPE static inline
#define SH_USE_NONDEFAULT_ALLOCATOR
#define SH_DECLARE
#define SH_DEFINE
#include "lib/simplehash.h"

/* A row that can still be discarded, and the counts of `kept` before it. */
typedef struct {
    PipelineTurn turn;
    uint64 version;
    int limited_count;
    Size memory_bytes;
    uint64 file_bytes;
} Provisional;

/* The one pass over a table that has given ctids to rows without keeping them. */
typedef struct {
    Oid table;
    uint64 number;
} UnkeptPass;

static struct {
    uint64 start;
    uint64 secret;
    identities_hash *identities;
    int limited_count; /* How many count towards IDENTITIES_MAX. */
    List *unkept_passes;
    List *records;
    Size memory_bytes;
    BufFile *file;
    uint64 file_bytes;
    StringInfoData newest; /* A copy of the record that was last written to the file. */
    uint64 row_count;
    int provisional_count;
    Moment last_moment; /* The last moment at which a scan has read a kept row, and its number. */
    uint32 moment_number;
    SubTransactionId moment_subtransaction;
} kept;

/* The last of the kept rows, in their order. */
static Provisional provisional[PROVISIONAL_ROWS_MAX];

static dlist_head all_borrowed = DLIST_STATIC_INIT(all_borrowed);
static uint64 borrowed_count;
static uint64 unkept_pass_count;
static MemoryContext identity_memory;
static bool (*names_object_row)(ItemPointer ctid);

/* Allocates the buckets of the hash table from row versions to ctids: in the memory-mapped spill file if the
 * transaction spills and the array is large, and otherwise in memory. The table only grows, so it never returns from
 * the file. Setting `private_data` tells identities_free not to pfree.
 */
static inline void *identities_allocate(identities_hash *table, Size bytes) {
    if (!is_spilling || bytes < KEPT_BYTES_MAX)
        return MemoryContextAllocExtended(table->ctx, bytes, MCXT_ALLOC_HUGE | MCXT_ALLOC_ZERO);
    return table->private_data = spill_allocate(bytes);
}

static inline void identities_free(identities_hash *table, void *former) {
    if (!table->private_data) pfree(former);
}

static ItemPointerData ctid_of(Place place, uint64 number) {
    uint64 bits = (uint64)place << NUMBER_BITS | (number & NUMBER_MASK);
    ItemPointerData ctid;
    ItemPointerSet(&ctid, bits >> OFFSET_BITS, bits % (1 << OFFSET_BITS) + 1);
    return ctid;
}

static void forget_borrowed(void *borrowed) { dlist_delete(&((BorrowedRows *)borrowed)->link); }

BorrowedRows *borrowed_rows_create(void) {
    BorrowedRows *borrowed = palloc0_object(BorrowedRows);
    borrowed->on_free = (MemoryContextCallback){.func = forget_borrowed, .arg = borrowed};
    MemoryContextRegisterResetCallback(CurrentMemoryContext, &borrowed->on_free);
    dlist_push_head(&all_borrowed, &borrowed->link);
    return borrowed;
}

void borrowed_rows_set(BorrowedRows *borrowed, Oid table, const Row *rows, int count) {
    borrowed->table = table;
    borrowed->rows = rows;
    borrowed->count = count;
    borrowed->first_number = borrowed_count;
    borrowed_count += count;
}

ItemPointerData borrowed_rows_ctid(const BorrowedRows *borrowed, int position) {
    Assert(0 <= position && position < borrowed->count);
    return ctid_of(BORROWED, borrowed->first_number + position);
}

void borrowed_rows_set_one(BorrowedRows *borrowed, Oid table, const Row *row, ItemPointer ctid) {
    borrowed_rows_set(borrowed, table, row, 1);
    ItemPointerData made = ctid_of(BORROWED, borrowed->first_number);
    /* This only copies `made` to `ctid`, but writes both 16-bit halves of the block number with one 32-bit store. The
     * executor soon reads them with one load, and the processor would stall if that had to combine two recent stores.
     */
    uint32 block = pg_hton32((uint32)pg_hton16(made.ip_blkid.bi_hi) << 16 | pg_hton16(made.ip_blkid.bi_lo));
    memcpy(&ctid->ip_blkid, &block, sizeof block);
    ctid->ip_posid = made.ip_posid;
}

bool borrowed_rows_exist_for(Oid table) {
    dlist_iter each;
    dlist_foreach(each, &all_borrowed) {
        if (dlist_container(BorrowedRows, link, each.cur)->table == table) return true;
    }
    return false;
}

static ItemPointerData keep_in_memory(Record record, Bytes key, Bytes value) {
    Size size = sizeof record + key.length + value.length;
    char *copy = memcpy(palloc(size), &record, sizeof record);
    memcpy(copy + sizeof record, key.data, key.length);
    memcpy(copy + sizeof record + key.length, value.data, value.length);
    kept.records = lappend(kept.records, copy);
    kept.memory_bytes += GetMemoryChunkSpace(copy);
    return ctid_of(IN_MEMORY | (row_is_own(value) ? OWN : 0), kept.start + list_length(kept.records) - 1);
}

static void seek_file(uint64 offset) {
    if (BufFileSeek(kept.file, 0, offset, SEEK_SET) != 0)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not seek in the temporary file of rows"));
}

static ItemPointerData keep_in_file(Record record, Bytes key, Bytes value) {
    if (!kept.file) {
        initStringInfo(&kept.newest);
        ResourceOwner owner = CurrentResourceOwner;
        CurrentResourceOwner = TopTransactionResourceOwner;
        kept.file = BufFileCreateTemp(false);
        CurrentResourceOwner = owner;
        if (!pg_strong_random(&kept.secret, sizeof kept.secret)) elog(ERROR, "could not draw a random number");
    }
    uint64 offset = kept.file_bytes;
    record.seal = kept.secret ^ offset;
    resetStringInfo(&kept.newest);
    appendBinaryStringInfo(&kept.newest, &record, sizeof record);
    appendBinaryStringInfo(&kept.newest, key.data, key.length);
    appendBinaryStringInfo(&kept.newest, value.data, value.length);
    seek_file(offset);
    BufFileWrite(kept.file, kept.newest.data, kept.newest.len);
    kept.file_bytes += kept.newest.len;
    return ctid_of(IN_FILE | (row_is_own(value) ? OWN : 0), kept.start + offset);
}

/* If a transaction that has spilled to a file wrote this row version itself, returns the buffered write, and otherwise
 * NULL. Callers note the version's ctid in that write, which saves a huge UPDATE an entry for each row in the hash
 * table of ctids. COPY is excluded, since it sends buffered writes to the store early and frees them.
 */
static Write *spilled_write_of(Row row) {
    BufferItem *item = is_spilling && !statement_is(T_CopyStmt) && row_is_own(row.value) ? buffer_find(row.key) : NULL;
    Write *write = item ? item->write : NULL;
    while (write && !row_is_version(row, write->value)) write = write->older;
    return write;
}

static bool is_same_turn(PipelineTurn left, PipelineTurn right) {
    return left.pipeline == right.pipeline && left.result_count == right.result_count;
}

/* Returns the ctid that a row version already has. A row is provisional if its copy may be discarded once the pipeline
 * of plan nodes that kept it rejects it. A turn is a pipeline's work between two results. If another turn has kept this
 * row provisionally, it now has a second user, so make all provisional rows permanent.
 */
static ItemPointerData share(const Identity *known, PipelineTurn turn) {
    for (int i = 0; i < kept.provisional_count; i++) {
        if (provisional[i].version == known->version && !is_same_turn(provisional[i].turn, turn))
            kept.provisional_count = 0;
    }
    return known->ctid;
}

static void note_new_row(uint64 version, PipelineTurn turn) {
    kept.row_count++;
    if (!turn.pipeline || kept.provisional_count == PROVISIONAL_ROWS_MAX) kept.provisional_count = 0;
    if (!turn.pipeline) return;
    provisional[kept.provisional_count++] =
        (Provisional){turn, version, kept.limited_count, kept.memory_bytes, kept.file_bytes};
}

void ctids_discard(PipelineTurn turn, uint64 mark) {
    for (; kept.provisional_count > 0 && kept.row_count > mark; kept.provisional_count--, kept.row_count--) {
        Provisional *last = &provisional[kept.provisional_count - 1];
        if (!is_same_turn(last->turn, turn)) return;
        identities_delete(kept.identities, last->version);
        if (kept.memory_bytes > last->memory_bytes) {
            pfree(llast(kept.records));
            kept.records = list_delete_last(kept.records);
        }
        kept.limited_count = last->limited_count;
        kept.memory_bytes = last->memory_bytes;
        kept.file_bytes = last->file_bytes;
    }
}

void ctids_confirm(void) { kept.provisional_count = 0; }

/* A rollback to a savepoint removes own rows, and lets others rewrite the table. So a read counts only within its
 * subtransaction.
 */
static bool is_last_moment(Moment moment) {
    return moment == kept.last_moment && GetCurrentSubTransactionId() == kept.moment_subtransaction;
}

/* A record has no room for a moment. So moments get numbers, and only the last is remembered. */
static uint32 number_of_moment(Moment moment) {
    if (moment == MOMENT_NEW) return 0;
    if (!is_last_moment(moment)) kept.moment_number++;
    kept.moment_subtransaction = GetCurrentSubTransactionId();
    kept.last_moment = moment;
    return kept.moment_number;
}

pg_noreturn static void refuse_further_identities(void) {
    ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
            errmsg("the transaction needs the ctids of more than OuroDB's limit of %d rows", IDENTITIES_MAX),
            errdetail("Beyond that it can only read each table once, and can't find or change rows by their ctids."),
            errhint("Use several transactions, or the primary key."));
}

ItemPointerData ctid_keep(Relation table, Row row, Keeping keeping) {
    return ctid_keep_provisionally(table, row, MOMENT_NEW, keeping, (PipelineTurn){0}, &(uint64){0});
}

ItemPointerData ctid_keep_provisionally(Relation table, Row row, Moment read_at, Keeping keeping, PipelineTurn turn,
                                        uint64 *mark) {
    *mark = kept.row_count;
    Assert(keeping != KEEP_NONE);
    if (!kept.identities) {
        kept.identities = identities_create(identity_memory, 8, NULL);
        kept.start = pg_prng_uint64(&pg_global_prng_state) & NUMBER_MASK >> 1;
    }
    uint64 version = row_head(row.value).version;
    Identity *known = identities_lookup(kept.identities, version);
    if (known) return share(known, turn);
    Write *own = spilled_write_of(row);
    if (own && ItemPointerIsValid(&own->ctid)) return own->ctid;
    note_new_row(version, own ? (PipelineTurn){0} : turn);
    if (keeping == KEEP_IDENTITY && !is_spilling && ++kept.limited_count > IDENTITIES_MAX) refuse_further_identities();
    Bytes key = bytes_from(row.key, SPACE_BYTES);
    Record record = {0, RelationGetRelid(table), key.length, row.value.length, number_of_moment(read_at)};
    bool has_room = kept.memory_bytes < KEPT_BYTES_MAX;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    ItemPointerData ctid = has_room ? keep_in_memory(record, key, row.value) : keep_in_file(record, key, row.value);
    MemoryContextSwitchTo(caller);
    if (own) {
        own->ctid = ctid;
    } else if (has_room || keeping != KEEP_ROW) {
        bool is_found;
        Identity *identity = identities_insert(kept.identities, version, &is_found);
        identity->ctid = ctid;
        identity->is_locked = false;
    }
    return ctid;
}

Keeping keeping_of_changes(Relation table) {
    for (int i = 0; table->trigdesc && i < table->trigdesc->numtriggers; i++) {
        const Trigger *trigger = &table->trigdesc->triggers[i];
        if (!trigger->tgisinternal && TRIGGER_FOR_ROW(trigger->tgtype)) return KEEP_FOR_TRIGGERS;
    }
    return KEEP_ROW;
}

static Identity *identity_of(Row row) {
    return kept.identities ? identities_lookup(kept.identities, row_head(row.value).version) : NULL;
}

bool ctid_goes_unkept(Relation table, Row row, bool only_reads, uint64 *pass) {
    foreach_ptr(UnkeptPass, earlier, kept.unkept_passes) {
        if (earlier->table != RelationGetRelid(table)) continue;
        /* A second pass would give a row a second ctid, and the statement could take it for two rows. */
        if (earlier->number != *pass) refuse_further_identities();
        return !identity_of(row);
    }
    if (kept.limited_count < IDENTITIES_MAX || is_spilling || !only_reads || identity_of(row)) return false;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    UnkeptPass *first = palloc_object(UnkeptPass);
    *first = (UnkeptPass){RelationGetRelid(table), *pass = ++unkept_pass_count};
    kept.unkept_passes = lappend(kept.unkept_passes, first);
    MemoryContextSwitchTo(caller);
    return true;
}

void ctid_note_lock(Row row) {
    Identity *identity = identity_of(row);
    Write *own = identity ? NULL : spilled_write_of(row);
    if (identity) identity->is_locked = true;
    if (own) own->is_locked = true;
}

bool ctid_was_locked(Row row) {
    Identity *identity = identity_of(row);
    Write *own = identity ? NULL : spilled_write_of(row);
    return identity ? identity->is_locked : own && own->is_locked;
}

pg_noreturn static void refuse_unknown(void) {
    refuse("a ctid from outside the transaction", "Find the row by its primary key.");
}

static Record *read_record(uint64 offset) {
    Record head;
    if (!kept.file || offset + sizeof head > kept.file_bytes) refuse_unknown();
    /* An UPDATE or a DELETE mostly asks for the row that its scan has just kept. To read that row, the BufFile would write
     * its buffer out and read it back, which costs two system calls for each row.
     */
    if (((Record *)kept.newest.data)->seal == (kept.secret ^ offset))
        return memcpy(palloc(kept.newest.len), kept.newest.data, kept.newest.len);
    seek_file(offset);
    BufFileReadExact(kept.file, &head, sizeof head);
    if (head.seal != (kept.secret ^ offset)) refuse_unknown();
    Record *record = palloc(sizeof head + head.key_length + head.value_length);
    *record = head;
    BufFileReadExact(kept.file, record + 1, head.key_length + head.value_length);
    return record;
}

static Row row_of_record(Relation table, const Record *record) {
    if (record->table != RelationGetRelid(table)) return (Row){0};
    Bytes key = {(const char *)(record + 1), record->key_length};
    return (Row){bytes_join(relation_space(table), key), {key.data + key.length, record->value_length}};
}

static Row borrowed_row(Relation table, uint64 number) {
    dlist_iter each;
    dlist_foreach(each, &all_borrowed) {
        BorrowedRows *borrowed = dlist_container(BorrowedRows, link, each.cur);
        uint64 position = (number - borrowed->first_number) & NUMBER_MASK;
        if (position < (uint64)borrowed->count && borrowed->table == RelationGetRelid(table))
            return borrowed->rows[position];
    }
    if (kept.unkept_passes) refuse_further_identities();
    refuse_unknown();
}

static uint64 bits_of(ItemPointer ctid) {
    return ((uint64)ItemPointerGetBlockNumberNoCheck(ctid) << OFFSET_BITS) + ctid->ip_posid - 1;
}

static bool is_kept(ItemPointer ctid) {
    uint64 place = bits_of(ctid) >> NUMBER_BITS & ~OWN;
    uint64 number = (bits_of(ctid) - kept.start) & NUMBER_MASK;
    return place == IN_MEMORY ? number < (uint64)list_length(kept.records)
                              : place == IN_FILE && number < kept.file_bytes;
}

Row ctid_row(Relation table, ItemPointer ctid) {
    uint64 bits = bits_of(ctid);
    uint64 place = bits >> NUMBER_BITS & ~OWN;
    uint64 number = (bits - kept.start) & NUMBER_MASK;
    if (place == BORROWED) return borrowed_row(table, bits);
    if (!is_kept(ctid)) refuse_unknown();
    return row_of_record(table, place == IN_FILE ? read_record(number) : list_nth(kept.records, number));
}

bool ctid_was_read_at(ItemPointer ctid, Moment moment) {
    if (moment == MOMENT_NEW || !is_last_moment(moment) || !is_kept(ctid)) return false;
    uint64 number = (bits_of(ctid) - kept.start) & NUMBER_MASK;
    bool is_in_file = (bits_of(ctid) >> NUMBER_BITS & ~OWN) == IN_FILE;
    const Record *record = is_in_file ? read_record(number) : list_nth(kept.records, number);
    return record->moment_number == kept.moment_number;
}

bool ctid_advance(ItemPointer ctid) {
    if (!is_kept(ctid)) return false;
    uint64 number = (bits_of(ctid) - kept.start) & NUMBER_MASK;
    if ((bits_of(ctid) >> NUMBER_BITS & ~OWN) == IN_FILE) {
        Record *record = read_record(number);
        *ctid = ctid_of(IN_FILE, kept.start + number + sizeof(Record) + record->key_length + record->value_length);
        pfree(record);
    } else {
        *ctid = ctid_of(IN_MEMORY, kept.start + number + 1);
        if (!is_kept(ctid)) *ctid = ctid_of(IN_FILE, kept.start);
    }
    return is_kept(ctid);
}

ItemPointerData ctid_of_any_row(void) { return ctid_of(BORROWED | OWN, 0); }

/* Whether a ctid stands for a stored row in this transaction. */
static bool names_row(ItemPointer ctid) {
    uint64 place = bits_of(ctid) >> NUMBER_BITS;
    if (ctid->ip_posid == 0) return false;
    if (place == OWN) return names_object_row(ctid);
    if (place == (BORROWED | OWN)) return (bits_of(ctid) & NUMBER_MASK) == 0;
    return place == BORROWED ? kept.unkept_passes && (bits_of(ctid) & NUMBER_MASK) < borrowed_count : is_kept(ctid);
}

/* Whether a bound is a row's ctid from another transaction, or is computed from the page of one. No row gets the
 * highest signed or unsigned page, which clients take for the end of any table.
 */
static bool stems_from_row(ItemPointer bound) {
    BlockNumber page = ItemPointerGetBlockNumberNoCheck(bound);
    return page >= 1 << (NUMBER_BITS - OFFSET_BITS) && page != PG_INT32_MAX && page < MaxBlockNumber;
}

static bool statement_may_change_rows(void) {
    const PlannedStmt *plan = current_statement->plan ? current_statement->plan->state->es_plannedstmt : NULL;
    return plan && changes_stored_rows(plan->commandType, plan->hasModifyingCTE, plan->rowMarks);
}

/* Compares a stored row with a bound. Rows lie on no pages, and pieces of a table may be read in different transactions.
 * So all rows count as lying at (0,1): of any pieces that tile the pages, exactly one then has each row.
 *
 * A client that resumes behind a saved ctid would get no rows, and believe that it has all. So we refuse a bound that
 * stems from one of our rows, and also a range that begins inside a page, as one behind a row of PostgreSQL does.
 * And a DELETE or an UPDATE that is meant for a table's first pages must not take all its rows.
 */
static int compare_with_bound(ItemPointer bound, bool begins_range, bool includes_bound) {
    BlockNumber page = ItemPointerGetBlockNumberNoCheck(bound);
    int first_offset = bound->ip_posid + !includes_bound;
    bool begins_inside_page =
        begins_range && first_offset > FirstOffsetNumber && first_offset <= MaxHeapTuplesPerPage && page < PG_INT32_MAX;
    if (stems_from_row(bound) || begins_inside_page)
        refuse(psprintf("resuming from the saved ctid (%u,%u)", page, bound->ip_posid),
               "Rows have no lasting order of ctids. Read the table again from (0,0), in whole pages, or resume by its "
               "primary key.");
    bool is_at_either_end = (page == 0 && bound->ip_posid == 0) || page >= PG_INT32_MAX;
    if (!is_at_either_end && statement_may_change_rows())
        refuse("changing or locking rows by ranges of ctid",
               "The first range would have all rows. Divide the table by its primary key.");
    ItemPointerData first;
    ItemPointerSet(&first, 0, FirstOffsetNumber);
    return ItemPointerCompare(&first, bound);
}

/* Whether one ctid precedes another, or with `or_equals` doesn't follow it. */
static bool precedes(ItemPointer low, ItemPointer high, bool or_equals) {
    ItemPointerData any = ctid_of_any_row();
    /* The operand that the planner has left beside "any row" is a bound, even if the transaction has given it out. */
    bool is_low_row = names_row(low) && ItemPointerCompare(high, &any) != 0;
    bool is_high_row = names_row(high) && ItemPointerCompare(low, &any) != 0;
    int order = is_low_row == is_high_row ? ItemPointerCompare(low, high)
                : is_low_row              ? compare_with_bound(high, false, or_equals)
                                          : -compare_with_bound(low, true, or_equals);
    return or_equals ? order <= 0 : order < 0;
}

#define LEFT PG_GETARG_ITEMPOINTER(0)
#define RIGHT PG_GETARG_ITEMPOINTER(1)

static Datum is_less(PG_FUNCTION_ARGS) { PG_RETURN_BOOL(precedes(LEFT, RIGHT, false)); }
static Datum is_at_most(PG_FUNCTION_ARGS) { PG_RETURN_BOOL(precedes(LEFT, RIGHT, true)); }
static Datum is_greater(PG_FUNCTION_ARGS) { PG_RETURN_BOOL(precedes(RIGHT, LEFT, false)); }
static Datum is_at_least(PG_FUNCTION_ARGS) { PG_RETURN_BOOL(precedes(RIGHT, LEFT, true)); }

void ctids_init(bool (*object_test)(ItemPointer ctid)) {
    names_object_row = object_test;
    identity_memory = AllocSetContextCreate(TopMemoryContext, "OuroDB ctids", ALLOCSET_DEFAULT_SIZES);
    builtin_replace(F_TIDLT, is_less);
    builtin_replace(F_TIDLE, is_at_most);
    builtin_replace(F_TIDGT, is_greater);
    builtin_replace(F_TIDGE, is_at_least);
}

/* Closes the temporary file with the copies of rows that ctids refer to. Only a commit needs this: after an abort,
 * PostgreSQL's resource owner closes the file.
 */
void ctids_close_file(void) {
    if (kept.file) BufFileClose(kept.file);
    kept.file = NULL;
}

void ctids_end(void) {
    MemoryContextReset(identity_memory);
    memset(&kept, 0, sizeof kept);
}
