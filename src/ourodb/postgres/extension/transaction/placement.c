/* Finds the space from which a new one inherits. A new index without one lies where its whole table does. */

#include "placement.h"

#include "../format/catalog_keys.h"
#include "../format/keys.h"
#include "oids.h"

#include "access/genam.h"
#include "catalog/index.h"
#include "miscadmin.h"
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
    oid_methods->reserve();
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

bool placement_inherit(Bytes space, Bytes template) {
    if (!known.has_asked) known.has_shards = gateway_shards(SHARDS_SHOW, NULL, 0).shard_count > 0;
    known.has_asked = true;
    if (!known.has_shards) return false;
    Bytes cells[] = {space, template.data ? template : NO_SPACE, NO_SPACE};
    if (!template.data) find_ancestors(space, cells + 1);
    if (!gateway_shards(SHARDS_INHERIT, cells, lengthof(cells)).has_changed) return false;
    leave_trace(space);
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
