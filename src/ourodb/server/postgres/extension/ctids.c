/* A ctid holds a place and a number. Each transaction starts its numbers at random, so that a ctid which a client
 * brings from another transaction is refused, and not taken for another row.
 */

#include "ctids.h"

#include "buffer.h"
#include "refusals.h"

#include "common/hashfn.h"
#include "common/pg_prng.h"
#include "storage/buffile.h"
#include "utils/memutils.h"
#include "utils/resowner.h"

typedef enum { IN_MEMORY = 1, IN_FILE, ON_DISPLAY } Place;

enum { OFFSET_BITS = 15, NUMBER_BITS = 44 };

#define NUMBER_MASK ((UINT64CONST(1) << NUMBER_BITS) - 1)

/* The key follows without its space, which a COPY may change, and then the value. */
typedef struct {
    uint64 seal; /* Tells the start of a record from any other place in the file. */
    Oid table;
    int key_length;
    int value_length;
} Record;

typedef struct {
    uint64 version;
    ItemPointerData ctid;
    char status;
} Identity;

#define SH_PREFIX identities
#define SH_ELEMENT_TYPE Identity
#define SH_KEY_TYPE uint64
#define SH_KEY version
#define SH_HASH_KEY(table, key) ((uint32)murmurhash64(key))
#define SH_EQUAL(table, left, right) ((left) == (right))
#define SH_SCOPE static inline
#define SH_DECLARE
#define SH_DEFINE
#include "lib/simplehash.h"

static struct {
    uint64 start;
    uint64 secret;
    identities_hash *identities;
    List *records;
    Size memory_bytes;
    BufFile *file;
    uint64 file_bytes;
} kept;

static dlist_head displays = DLIST_STATIC_INIT(displays);
static uint64 displayed_count;

static ItemPointerData ctid_of(Place place, uint64 number) {
    uint64 bits = (uint64)place << NUMBER_BITS | (number & NUMBER_MASK);
    ItemPointerData ctid;
    ItemPointerSet(&ctid, bits >> OFFSET_BITS, bits % (1 << OFFSET_BITS) + 1);
    return ctid;
}

static void forget_display(void *display) { dlist_delete(&((Display *)display)->link); }

Display *display_create(void) {
    Display *display = palloc0_object(Display);
    display->on_free = (MemoryContextCallback){.func = forget_display, .arg = display};
    MemoryContextRegisterResetCallback(CurrentMemoryContext, &display->on_free);
    dlist_push_head(&displays, &display->link);
    return display;
}

void display_show(Display *display, Oid table, const Row *rows, int count) {
    display->table = table;
    display->rows = rows;
    display->count = count;
    display->first_number = displayed_count;
    displayed_count += count;
}

ItemPointerData display_ctid(const Display *display, int position) {
    return ctid_of(ON_DISPLAY, display->first_number + position);
}

bool display_exists_for(Oid table) {
    dlist_iter each;
    dlist_foreach(each, &displays) {
        if (dlist_container(Display, link, each.cur)->table == table) return true;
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
    return ctid_of(IN_MEMORY, kept.start + list_length(kept.records) - 1);
}

static void seek_file(uint64 offset) {
    if (BufFileSeek(kept.file, 0, offset, SEEK_SET) != 0)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not seek in the temporary file of rows"));
}

static ItemPointerData keep_in_file(Record record, Bytes key, Bytes value) {
    if (!kept.file) {
        ResourceOwner owner = CurrentResourceOwner;
        CurrentResourceOwner = TopTransactionResourceOwner;
        kept.file = BufFileCreateTemp(false);
        CurrentResourceOwner = owner;
        if (!pg_strong_random(&kept.secret, sizeof kept.secret)) elog(ERROR, "could not draw a random number");
    }
    uint64 offset = kept.file_bytes;
    record.seal = kept.secret ^ offset;
    seek_file(offset);
    BufFileWrite(kept.file, &record, sizeof record);
    BufFileWrite(kept.file, key.data, key.length);
    BufFileWrite(kept.file, value.data, value.length);
    kept.file_bytes += sizeof record + key.length + value.length;
    return ctid_of(IN_FILE, kept.start + offset);
}

ItemPointerData ctid_keep(Relation table, Row row, Keeping keeping) {
    if (!kept.identities) {
        kept.identities = identities_create(TopTransactionContext, 8, NULL);
        kept.start = pg_prng_uint64(&pg_global_prng_state) & NUMBER_MASK >> 1;
    }
    uint64 version = row_head(row.value).version;
    Identity *known = identities_lookup(kept.identities, version);
    if (known) return known->ctid;
    Bytes key = bytes_from(row.key, SPACE_BYTES);
    Record record = {0, RelationGetRelid(table), key.length, row.value.length};
    bool has_room = kept.memory_bytes < KEPT_BYTES_MAX;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    ItemPointerData ctid = has_room ? keep_in_memory(record, key, row.value) : keep_in_file(record, key, row.value);
    MemoryContextSwitchTo(caller);
    if (has_room || keeping == KEEP_IDENTITY) {
        bool is_found;
        buffer_charge(sizeof(Identity));
        identities_insert(kept.identities, version, &is_found)->ctid = ctid;
    }
    return ctid;
}

pg_noreturn static void refuse_unknown(void) {
    refuse("a ctid from outside the transaction", "Find the row by its primary key.");
}

static Record *read_record(uint64 offset) {
    Record head;
    if (!kept.file || offset + sizeof head > kept.file_bytes) refuse_unknown();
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

static Row row_on_display(Relation table, uint64 number) {
    dlist_iter each;
    dlist_foreach(each, &displays) {
        Display *display = dlist_container(Display, link, each.cur);
        uint64 position = (number - display->first_number) & NUMBER_MASK;
        if (position < (uint64)display->count && display->table == RelationGetRelid(table))
            return display->rows[position];
    }
    refuse_unknown();
}

Row ctid_row(Relation table, ItemPointer ctid) {
    uint64 bits = ((uint64)ItemPointerGetBlockNumberNoCheck(ctid) << OFFSET_BITS) + ctid->ip_posid - 1;
    uint64 place = bits >> NUMBER_BITS;
    uint64 number = (bits - kept.start) & NUMBER_MASK;
    if (place == ON_DISPLAY) return row_on_display(table, bits);
    if (place == IN_FILE) return row_of_record(table, read_record(number));
    if (place != IN_MEMORY || number >= (uint64)list_length(kept.records)) refuse_unknown();
    return row_of_record(table, list_nth(kept.records, number));
}

/* After an abort PostgreSQL closes it. */
void ctids_close_file(void) {
    if (kept.file) BufFileClose(kept.file);
    kept.file = NULL;
}

void ctids_end(void) { memset(&kept, 0, sizeof kept); }
