/* Divides the searches of a batch among the partitions of an index. */

#pragma once

#include "../format/layouts.h"

#include "partitioning/partdefs.h"
#include "storage/lockdefs.h"

/* Values for the first columns of an index. */
typedef struct {
    int row;          /* For the caller. */
    Bitmapset *nulls; /* The positions of the nulls. */
    Datum values[FLEXIBLE_ARRAY_MEMBER];
} Sought;

typedef struct {
    IndexLayout *layout;
    Oid table;
    Bytes row_space; /* The table's space, if the index has entries. */
    List *sought;
} Share;

typedef struct {
    int width; /* The number of values in each Sought. */
    const Oid *types;
    LOCKMODE mode; /* The mode in which the tables stay locked. */
    List *shares;
} Division;

static inline Sought *sought_create(int row, int width) {
    Sought *sought = palloc(sizeof(Sought) + width * sizeof(Datum));
    sought->row = row;
    sought->nulls = NULL;
    return sought;
}

/* Returns the position of the partition that takes a row with this whole partition key, or -1. */
int partition_of_row(Relation table, PartitionDesc partitions, Sought *key);

/* Returns a list for each of a table's partitions, with the values of these columns that it may have, in their order. */
List **division_sort(const Division *division, Relation table, PartitionDesc partitions, const AttrNumber *columns,
                     List *all);

/* Adds a share for the index itself, or for each partition that may have some of the values.
 * False: a lock would have to wait, or an index has no keys for them.
 */
bool division_add(Division *division, Relation table, Oid index, List *sought);

/* Returns the key of some values in a share, or NO_BYTES if it is too long. */
Bytes division_key(const Division *division, const Share *share, const Sought *sought);
