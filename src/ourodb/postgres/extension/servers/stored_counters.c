/* Reads and writes the stored counters, and takes what is saved from PostgreSQL's own.
 *
 * A value is the RowCounts and then EACH_STORED_COUNTER, as zigzag varints. A later release may append numbers.
 */

#include "stored_counters.h"

#include "../base/gateway.h"

#include "access/transam.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"

#define EACH_ROW_COUNT(X) X(counted_at) X(counted_rows) X(added) X(changed) X(analyzer)

static int64 sum(int64 one, int64 other) { return one + other; }

static int64 latest(int64 one, int64 other) { return Max(one, other); }

static int64 unsaved_sum(int64 own, int64 saved) { return Max(own - saved, 0); }

static int64 unsaved_latest(int64 own, int64 saved) { return own > saved ? own : 0; }

void counted_add(Counted *total, const Counted *part) {
#define COMBINE(function, field, combine, give)                                                                        \
    total->counters.field = combine(total->counters.field, part->counters.field);
    EACH_STORED_COUNTER(COMBINE)
    total->counters.dead_tuples += part->counters.dead_tuples;
    total->counters.ins_since_vacuum += part->counters.ins_since_vacuum;
    row_counts_add(&total->rows, part->rows);
}

bool counted_is_saved(const Counted *part) {
    int64 bits = part->rows.counted_at | part->rows.changed;
#define GATHER(function, field, combine, give) bits |= part->counters.field;
    EACH_STORED_COUNTER(GATHER)
    return bits == 0;
}

Bytes stored_counters_key(Scope scope) {
    Bytes numbers = space_of(scope.database, scope.relation);
    numbers.length = sizeof(Oid) * (OidIsValid(scope.database) + OidIsValid(scope.relation));
    return bytes_join(COUNTERS_KEY, numbers);
}

static void put_varint(StringInfo value, int64 number) {
    uint64 rest = (uint64)number << 1 ^ (uint64)(number >> 63);
    for (; rest >= 0x80; rest >>= 7) pq_sendbyte(value, rest | 0x80);
    pq_sendbyte(value, rest);
}

/* Reads a zigzag varint, and advances `value`. At the value's end it returns 0, so missing counters read as zero. */
static int64 take_varint(Bytes *value) {
    uint64 number = 0;
    uint8 byte = 0x80;
    for (int shift = 0; byte & 0x80 && shift < 64 && value->length > 0; shift += 7) {
        byte = value->data[0];
        number |= (uint64)(byte & 0x7f) << shift;
        *value = bytes_from(*value, 1);
    }
    return number >> 1 ^ -(number & 1);
}

Bytes stored_counters_encode(const Counted *counted) {
    StringInfo value = makeStringInfoExt(128);
#define PUT_ROWS(field) put_varint(value, counted->rows.field);
#define PUT(function, field, combine, give) put_varint(value, counted->counters.field);
    EACH_ROW_COUNT(PUT_ROWS)
    EACH_STORED_COUNTER(PUT)
    return (Bytes){value->data, value->len};
}

Counted stored_counters_decode(Pair pair) {
    bytes_require(pair.key, COUNTERS_KEY.length + sizeof(Scope), "key of counters");
    uint64 numbers = bytes_word(pair.key, COUNTERS_KEY.length);
    Counted counted = {.database = numbers >> 32, .relation = (Oid)numbers};
#define TAKE_ROWS(field) counted.rows.field = take_varint(&pair.value);
#define TAKE(function, field, combine, give) counted.counters.field = take_varint(&pair.value);
    EACH_ROW_COUNT(TAKE_ROWS)
    EACH_STORED_COUNTER(TAKE)
    return counted;
}

List *stored_counters_read(Scope scope, Moment moment) {
    List *found = NIL;
    for (Span rest = span_under(stored_counters_key(scope)); !span_is_empty(rest);) {
        Pair *pairs;
        int count = gateway_scan(CONNECTION_SIDE, &moment, &rest, false, SCAN_PAIRS_MAX, &pairs);
        for (int i = 0; i < count; i++) {
            if (bytes_equal(pairs[i].key, COUNTERS_KEY)) continue;
            Counted *counted = palloc_object(Counted);
            *counted = stored_counters_decode(pairs[i]);
            found = lappend(found, counted);
        }
    }
    return found;
}

uint64 stored_counters_version(Moment *moment) {
    Pair version = {.key = COUNTERS_KEY};
    gateway_get(CONNECTION_SIDE, moment, &version, 1);
    return take_varint(&version.value);
}

/* Locks the key that all writers of the stored counters lock, and returns the version in it. It polls instead of
 * queueing, since monitoring tools would report a queued waiter as a session blocked on a contended row.
 */
uint64 stored_counters_lock(void) {
    Pair version = {.key = COUNTERS_KEY};
    while (!gateway_lock(CONNECTION_SIDE, &version, 1, LockTupleExclusive, FLAG_NO_WAIT)) {
        CHECK_FOR_INTERRUPTS();
        pg_usleep(COUNTERS_POLL_MS * 1000);
    }
    return take_varint(&version.value);
}

void stored_counters_commit(uint64 version, const Pair *pairs, int count) {
    StringInfo next = makeStringInfo();
    put_varint(next, version + 1);
    Pair *writes = palloc_array(Pair, 1 + count);
    writes[0] = (Pair){COUNTERS_KEY, {next->data, next->len}};
    memcpy(writes + 1, pairs, count * sizeof(Pair));
    gateway_commit(CONNECTION_SIDE, NULL, 0, writes, 1 + count);
}

void stored_counters_commit_list(uint64 version, List *writes) {
    Pair *pairs = palloc_array(Pair, list_length(writes));
    foreach_ptr(Pair, write, writes) pairs[foreach_current_index(write)] = *write;
    stored_counters_commit(version, pairs, list_length(writes));
}

static int compare_scopes(const ListCell *one, const ListCell *other) {
    const Scope *left = lfirst(one), *right = lfirst(other);
    int order = pg_cmp_u32(left->database, right->database);
    return order ? order : pg_cmp_u32(left->relation, right->relation);
}

static List *with_scope(List *list, Scope scope) {
    return lappend(list, memcpy(palloc_object(Scope), &scope, sizeof scope));
}

List *local_counters_list(Scope scope) {
    if (OidIsValid(scope.relation)) return with_scope(NIL, scope);
    List *found = NIL, *distinct = NIL;
    dshash_seq_status scan;
    dshash_seq_init(&scan, pgStatLocal.shared_hash, false);
    for (PgStatShared_HashEntry *entry; (entry = dshash_seq_next(&scan));) {
        PgStat_HashKey key = entry->key;
        if (entry->dropped || (key.kind != PGSTAT_KIND_RELATION && key.kind != KIND_OF_COUNTS)) continue;
        if (key.objid < FirstNormalObjectId || !OidIsValid(key.dboid)) continue;
        if (!OidIsValid(scope.database) || key.dboid == scope.database)
            found = with_scope(found, (Scope){key.dboid, key.objid});
    }
    dshash_seq_term(&scan);
    list_sort(found, compare_scopes);
    foreach_ptr(Scope, one, found) {
        if (!distinct || memcmp(llast(distinct), one, sizeof *one) != 0) distinct = lappend(distinct, one);
    }
    return distinct;
}

Counted local_counters_unsaved(Scope one, bool begins_save) {
    Counted part = {.database = one.database, .relation = one.relation};
    PgStat_EntryRef *entry = pgstat_get_entry_ref(PGSTAT_KIND_RELATION, one.database, one.relation, false, NULL);
    if (entry) {
        pgstat_lock_entry_shared(entry, false);
        part.counters = ((PgStatShared_Relation *)entry->shared_stats)->stats;
        pgstat_unlock_entry(entry);
    }
    SharedCounts *counts = shared_counts_lock(one.database, one.relation, begins_save);
    if (!counts) return part;
    if (begins_save) counts->saving = part.counters;
#define SUBTRACT(function, field, combine, give)                                                                       \
    part.counters.field = unsaved_##combine(part.counters.field, counts->saved.field);
    EACH_STORED_COUNTER(SUBTRACT)
    if (counts->unsaved.changed > 0 || counts->unsaved.counted_at > counts->stored.counted_at)
        part.rows = counts->unsaved;
    shared_counts_unlock(counts);
    return part;
}
