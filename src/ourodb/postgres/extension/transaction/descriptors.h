/* A descriptor says how the keys and values of one space are to be read. The commit that makes the space stores it, and
 * only descriptor_change_format changes it. Its key is KEY_DESCRIPTOR of catalog_keys.h. Its value is a stored format,
 * with big-endian numbers:
 *
 *   u8 format | for each key column of an index: u8 form | u32 hash function or encoding | u32 fingerprint | if it is spread: u8 16
 *
 * A primary key that holds the rows has a descriptor too, with the forms of the rows' keys. Spaces from before
 * 0.4.0 have no descriptor. They have the format and the forms that column_forms.c takes from the catalog.
 */

#pragma once

#include "../base/bytes.h"
#include "../format/column_forms.h"

#include "storage/relfilelocator.h"

void descriptors_init(void);

/* Returns the descriptor of a table or an index. Refuses one that this release can't read. */
SpaceDescriptor descriptor_of(Relation relation);

static inline void descriptor_check(Relation relation) { descriptor_of(relation); }

/* The descriptor with the newest format and forms that a build can give an index now. */
SpaceDescriptor descriptor_for_index(Relation index);

/* These give a new space its descriptor. A table's is spread if the storage that it replaces was. */
void descriptor_give_to_table(Relation table, RelFileLocator locator);
void descriptor_give_to_copy(Relation relation, const SpaceDescriptor *original);

/* Whether an index is a B-tree without a guard (the predicate lock of a constraint, guards.h), whose duplicates would
 * lie in different buckets.
 */
bool descriptor_can_spread(Relation index);
/* Says whether an index's next builds are spread. */
void descriptor_wish_spread(Oid index, bool is_spread);

/* Gives a unique index FORMAT_SECONDARY, if no other transaction is using it, or a primary key FORMAT_ROWS. */
void descriptor_change_format(Relation index, Format format);
/* Reads the descriptor of an index's former storage, which this transaction has dropped. False if it is unknown. */
bool descriptor_of_former(Relation index, RelFileNumber number, SpaceDescriptor *descriptor);

/* Deletes the descriptor of a space that the commit drops. */
void descriptor_delete(RelFileNumber number);

/* Keeps a stored descriptor on this server. */
void descriptor_adopt(RelFileLocator locator, Bytes value);

/* Makes this server treat an index's sort keys as those of another version of the collation, so that it can neither
 * search nor write the index (lapses.h). Only the local copy of the descriptor changes.
 */
void descriptor_disown_weights(Relation index);

/* Before each utility statement: keeps it from changing the forms of the indexes without a descriptor. */
void descriptors_before_statement(Node *statement);
