/* Stores a catalog row that is too long for one key, such as a huge function or the statistics of a wide column.
 *
 * This is a stored format, from format 4 of the data on. The row's key then has `'+' | u32 length`, and the row lies in
 * chunks of 256 KiB under the keys of the kind 'v' (catalog_keys.h). A commit that writes the row writes all of them.
 */

#pragma once

#include "../format/catalog_keys.h"

/* Writes an encoded row, in chunks if it needs them. */
void catalog_chunks_put(Bytes key, Bytes row);

/* Deletes the chunks of a row that the transaction has removed from the local catalog, if it has any. */
void catalog_chunks_delete(Bytes key, Relation catalog, HeapTuple row);

/* Gives each row that lies in chunks its bytes. The pairs ascend, and have the chunks of all their rows. */
void catalog_chunks_join(List *pairs);
