/* What the publications want of a table.
 *
 * Its *description* is a stored format, in the manner of records.h. It has, for each publication:
 *
 *   name | u8 how many ancestors up it is published | u8 a bit for each ItemKind | u32 length | relation
 *
 *   relation   u32 hash of its constraints | u32 OID | schema | name | u8 replica identity | its columns
 *   column     u16 position in the table's rows | u8 whether it is of the identity | name | u32 type | u32 modifier,
 *              and then schema and name of the base type, unless the type is built in
 *
 * The plugins test_decoding and wal2json know no publications, and get all tables. While a database has such a slot, each
 * of its tables is also in PLUGINS_PUBLICATION, whose `relation` is a definition (definitions.h).
 */

#pragma once

#include "records.h"

#include "nodes/execnodes.h"

/* No publication can have this name. */
#define PLUGINS_PUBLICATION ""

typedef struct {
    Oid oid;
    int actions; /* The actions of all publications together. */
    StringInfoData description;
    uint64 described_in; /* The outbox_edition that has it. */
    List *filters;       /* The ExprState of each publication, or NULL. */
    List *each_actions;
    ExprContext *context; /* NULL without any filter. */
    int toast_target;
    bool has_full_identity;
    Bitmapset *identity;   /* Offset by FirstLowInvalidHeapAttributeNumber. */
    FmgrInfo *outputs;     /* By position; without an address if no publication has the column. */
    bool depends_on_names; /* The text of some column depends on search_path or lc_monetary. */
} PublishedTable;

/* Returns what the publications want of a table. The result lasts until the next call. */
PublishedTable *published_table(Relation table);
