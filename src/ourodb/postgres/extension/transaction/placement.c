/* Finds the space from which a new one inherits. A new index without one lies where its whole table does. */

#include "placement.h"

#include "../format/catalog_keys.h"
#include "../format/keys.h"
#include "oids.h"

#include "access/genam.h"
#include "catalog/index.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/relfilenumbermap.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

enum { TIMEOUT_MS = 30 * 1000, POLL_US = 50 * 1000 };

#define NO_SPACE ((Bytes){"", 0})

static struct {
    bool has_asked;
    bool has_shards; /* Some relation in the cluster has shards. */
    bool has_waited_in_vain;
    List *relations; /* Relations whose new spaces got shards of their own, latest first, and their storage numbers. */
    List *numbers;
} known;

/* Bulk-loads one key without a value into new storage that has got shards (its own range borders and locations). The
 * load makes the gateway record a state for this storage. If the transaction fails, the background cleaner finds it by
 * that state, and removes the shards, which would otherwise stay for ever.
 */
static void leave_trace(Bytes space) {
    gateway_load(&(Pair){.key = key_of_long_values(space)}, 1);
    gateway_await_load();
}

void placement_note(Oid relation, Bytes space) {
    known.has_asked = known.has_shards = true;
    if (!space.data) return;
    leave_trace(space);
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    known.relations = lcons_oid(relation, known.relations);
    known.numbers = lcons_oid((Oid)bytes_word(space, 0), known.numbers);
    MemoryContextSwitchTo(caller);
}

static Bytes last_space_of(Oid relation) {
    foreach_oid(each, known.relations) {
        if (each == relation) return space_of(MyDatabaseId, list_nth_oid(known.numbers, foreach_current_index(each)));
    }
    HeapTuple row = catalog_stored_row(MyDatabaseId, RelationRelationId, relation, MOMENT_NEWEST);
    return row ? space_of(MyDatabaseId, ((Form_pg_class)GETSTRUCT(row))->relfilenode) : NO_SPACE;
}

/* Finds the key prefixes from which new storage may inherit its range borders and locations. ancestors[0] gets the
 * relation's storage from before the rewrite, and for an index, ancestors[1] gets its table's. An index that stores no
 * entries of its own gets neither.
 */
static void find_ancestors(Bytes space, Bytes *ancestors) {
    Oid oid = RelidByRelfilenumber(InvalidOid, (Oid)bytes_word(space, 0));
    HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(oid));
    if (!row) return;
    Oid rewritten = ((Form_pg_class)GETSTRUCT(row))->relrewrite;
    HeapTuple index_row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(oid));
    if (index_row) {
        Relation index = index_open(oid, AccessShareLock);
        bool has_entries = layout_of_index(index)->has_entries || layout_of_index(index)->order;
        index_close(index, NoLock);
        if (!has_entries) return;
        ancestors[1] = last_space_of(IndexGetRelation(oid, false));
    }
    ancestors[0] = last_space_of(OidIsValid(rewritten) ? rewritten : oid);
}

bool placement_is_used(void) {
    if (!known.has_asked) known.has_shards = gateway_shards(SHARDS_SHOW, NULL, 0).shard_count > 0;
    known.has_asked = true;
    return known.has_shards;
}

bool placement_inherit(Bytes space, Bytes template) {
    if (!placement_is_used()) return false;
    Bytes cells[] = {space, template.data ? template : NO_SPACE, NO_SPACE};
    if (!template.data) find_ancestors(space, cells + 1);
    if (!gateway_shards(SHARDS_INHERIT, cells, lengthof(cells)).has_changed) return false;
    leave_trace(space);
    return true;
}

static Reply borders_of(const IndexLayout *layout) {
    return gateway_shards(SHARDS_BORDERS, (Bytes[]){layout->space, key_after_entries(layout)}, 2);
}

bool placement_is_by_value(const IndexLayout *layout) { return !layout->is_spread && borders_of(layout).count > 0; }

static bool warn_of_unplaced(const IndexLayout *layout, const char *cause, const char *remedy) {
    ereport(
        WARNING,
        errmsg("order entries of index \"%s\" may lie in another place than their keys", get_rel_name(layout->index)),
        errdetail("%s", cause), errhint("%s", remedy));
    return false;
}

/* Order entries have copies of the keys, and each write of a key waits for them, so they should lie where their keys do.
 * But the keys are in the order of their bytes, and the entries in that of the collation. So each border is set again at
 * the same value among the entries, and its place lasts up to the next border in their order.
 */
bool placement_follow(IndexLayout *layout) {
    IndexLayout *order = layout->order;
    if (order->is_spread) return warn_of_unplaced(layout, "The index is spread.", "Call ourodb.unspread for it.");
    if (order->columns->has_other_weights)
        return warn_of_unplaced(layout, "Another version of the collation has built them.", "Run REINDEX INDEX.");
    Reply borders = borders_of(layout);
    Bytes *cells = palloc_array(Bytes, 3 + 2 * borders.count);
    int count = 0;
    cells[count++] = span_under(order->space).end;
    cells[count++] = layout->space;
    cells[count++] = layout->holds_rows ? order->space : key_root(order);
    bool keeps_order = true;
    for (int i = 0; i < borders.count; i++) {
        Bytes border = bytes_copy(CurrentMemoryContext, borders.cells[i]);
        Bytes translated = key_of_order_border(layout, border);
        if (!translated.data)
            return warn_of_unplaced(layout, "A border of the placement is no plain text.",
                                    "Partition the table, and place each partition.");
        keeps_order &= bytes_compare(cells[count - 1], translated) < 0;
        cells[count++] = border;
        cells[count++] = translated;
    }
    gateway_shards(SHARDS_FOLLOW, cells, count);
    if (!keeps_order)
        warn_of_unplaced(layout, "The collation sorts the placement's borders in another order than their bytes do.",
                         "Partition the table, and place each partition.");
    return true;
}

static bool is_placed(Bytes space) {
    Reply ranges = gateway_shards(SHARDS_SHOW, &space, 1);
    for (int i = SHARD_CELLS - 1; i < ranges.count; i += SHARD_CELLS) {
        if (*ranges.cells[i].data != 't') return false;
    }
    return true;
}

void placement_await(Bytes space) {
    for (TimestampTz since = GetCurrentTimestamp(); !known.has_waited_in_vain && !is_placed(space);
         pg_usleep(POLL_US)) {
        CHECK_FOR_INTERRUPTS();
        known.has_waited_in_vain = TimestampDifferenceExceeds(since, GetCurrentTimestamp(), TIMEOUT_MS);
        if (known.has_waited_in_vain)
            ereport(WARNING, errmsg("some ranges are not in their place yet, and go on moving in the background"),
                    errhint("The view ourodb.shards shows them, and `ouro ranges` says what they wait for."));
    }
}

void placement_end(void) { memset(&known, 0, sizeof known); }
