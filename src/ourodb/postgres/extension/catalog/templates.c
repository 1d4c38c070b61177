/* Copies a template's keys to a new database.
 *
 * Only the first four bytes of a key name its database, and no value does. So a copy has the same storage numbers and
 * the same bytes. The catalog's space brings sequences and the formats of indexes along.
 *
 * All spaces of the copy are new ones, which the commit makes live. So their size has no limit, and the gateway drops
 * what a failed copy has loaded. Nothing changes the template meanwhile, so the reads need no history.
 */

#include "templates.h"

#include "../format/catalog_keys.h"
#include "../large_objects/migration.h"
#include "../large_objects/object_keys.h"
#include "../transaction/buffer.h"
#include "../write/builds.h"
#include "counted_sequences.h"

#include "access/htup_details.h"
#include "miscadmin.h"
#include "utils/memutils.h"

Form_pg_class template_relation_in(Pair pair) {
    HeapTuple row = catalog_of_key(pair.key) == RelationRelationId ? catalog_row_decode(pair.value) : NULL;
    if (!row) return NULL;
    Form_pg_class relation = (Form_pg_class)GETSTRUCT(row);
    bool has_space = RELKIND_HAS_TABLE_AM(relation->relkind) || relation->relkind == RELKIND_INDEX;
    return has_space && relation->oid >= FirstNormalObjectId ? relation : NULL;
}

/* Space 0 is the catalog, and is copied with all spaces that it names. */
void template_copy_space(Oid template, Oid database, RelFileNumber number, Moment moment) {
    Assert(template != database);
    Bytes target = space_of(database, number);
    buffer_make_space(target);
    buffer_place(buffer_space(target), space_of(template, number));
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB template", ALLOCSET_DEFAULT_SIZES);
    for (Span span = span_under(space_of(template, number)); !span_is_empty(span); MemoryContextReset(memory)) {
        CHECK_FOR_INTERRUPTS();
        MemoryContext caller = MemoryContextSwitchTo(memory);
        Pair *pairs;
        int count = gateway_scan(CONNECTION_MAIN, &moment, &span, false, SCAN_PAIRS_MAX, &pairs);
        for (int i = 0; i < count; i++) {
            if (number == 0) pairs[i].value = sequence_copied_value(template, pairs[i]);
            build_put(bytes_join(target, bytes_from(pairs[i].key, SPACE_BYTES)), pairs[i].value);
            Form_pg_class named = number == 0 ? template_relation_in(pairs[i]) : NULL;
            if (named) template_copy_space(template, database, named->relfilenode, moment);
            if (number == 0) template_copy_objects(template, database, pairs[i], moment);
        }
        span.first = bytes_copy(caller, span.first);
        MemoryContextSwitchTo(caller);
    }
    MemoryContextDelete(memory);
    Space *space = buffer_space(target);
    if (space->written_bytes >= CROWDED_LOAD_BYTES || buffer_written_bytes() > CROWDED_BYTES) buffer_load(space);
}

void template_copy_objects(Oid template, Oid database, Pair pair, Moment moment) {
    for (size_t i = 0; migration_is_marker(pair.key) && i < lengthof(LARGE_OBJECT_SPACES); i++)
        template_copy_space(template, database, LARGE_OBJECT_SPACES[i], moment);
}

void template_copy(Oid template, Oid database) { template_copy_space(template, database, 0, MOMENT_NEWEST); }

bool template_is_untouched(Oid template) {
    Pair *pairs;
    for (Span span = span_under(catalog_space(template)); !span_is_empty(span);) {
        if (gateway_scan(CONNECTION_MAIN, &(Moment){MOMENT_NEW}, &span, false, 1, &pairs) > 0) return false;
    }
    return true;
}
