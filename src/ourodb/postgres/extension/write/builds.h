/* Fills new spaces, of any size: builds indexes, and rewrites tables. */

#pragma once

#include "../format/layouts.h"

#include "access/genam.h"
#include "catalog/index.h"

/* Gives a table or an index a new, empty space, and returns it. The commit drops the old one. */
Bytes build_new_space(Relation relation);

/* Gives a relation a new space for unchanged rows or entries, with the old one's descriptor and long values. */
Bytes build_successor(Relation relation);

/* Writes to a space that the current statement made. */
void build_put(Bytes key, Bytes value);

/* Closes a filled space to the commands that began earlier. */
void build_finish(Bytes space, Bytes source);

/* Whether a build gives an index keys. Any other stays empty. */
bool build_fills(Relation index);

/* Builds an index, as the callback ambuild does. */
IndexBuildResult *build_index(Relation table, Relation index, IndexInfo *info);

/* Like index_validate_scan: gives an index that was built CONCURRENTLY the changes that its build has missed. */
void build_validate(Relation table, Relation index, IndexInfo *info, Snapshot snapshot, ValidateIndexState *state);

/* Copies the rows under their keys, in the newest format and without dropped columns, and returns their count. */
double build_copy(Relation from, Relation to);

/* Whether an ALTER TABLE that still runs has outdated an index, so that its checks must not search there. */
bool build_is_due(Relation table, Relation index);

/* Builds the indexes anew that PostgreSQL has kept through ALTER TABLE, although their keys have changed. */
void build_after_alter(void);

/* Moves a table's rows to keys with buckets, or back. The caller has locked the table, and nothing may be using it. */
void build_spread(Relation table, bool is_spread);
