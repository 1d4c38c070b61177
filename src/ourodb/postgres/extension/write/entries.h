/* The entries of indexes, as rows come and go. */

#pragma once

#include "../scan/cursor.h"

#include "access/genam.h"

/* Like aminsert: false if a deferrable constraint must be checked again. */
bool entry_insert(Relation table, Relation index, const Datum *values, const bool *nulls, Row row,
                  IndexUniqueCheck check);

/* Deletes the entries of a row. PostgreSQL leaves that to VACUUM, and never tells an index. */
void entries_delete(Relation table, Row row, CommandId command);

/* Deletes the entries that an update outdates. Returns whether the new version needs any. */
bool entries_update(Relation table, Row old, TupleTableSlot *before, Row new, TupleTableSlot *after, CommandId command,
                    bool renews_all);

/* Another row with these values in a guarded unique index; it has no value if there is none. */
Row entry_find_twin(Relation table, Relation index, View view, const Datum *values, const bool *nulls, Bytes row_key);

/* Whether a row, which may have no value, calls for an entry with this key. */
bool entry_is_of_row(Relation table, IndexShape *shape, Bytes key, Row row);

/* The newest row that an entry names. It has no value if the entry has none, or is outdated. */
Row entry_owner(Relation table, IndexShape *shape, Pair entry);

/* Whether the index has the entry that a row calls for. */
bool entry_exists(Relation table, IndexShape *shape, View view, Row row);

/* Whether a delete or an update has missed this entry of an index that drifts. Raises an error if none can tell. */
bool entry_is_left_over(Relation table, IndexShape *shape, View view, Pair entry);

/* Whether the cursor's row is no longer that of its entry. Raises an error if the search would lose the row. */
bool entry_is_skipped(const Cursor *cursor, IndexShape *shape);

/* Starts a cursor over the rows that may conflict with these values. Until the transaction ends, no more can come. */
void entries_find_conflicts(Cursor *cursor, Relation index, const Datum *values, const bool *nulls);

/* Whether two rows differ in some columns, which are offset by FirstLowInvalidHeapAttributeNumber. */
bool columns_differ(const Bitmapset *columns, TupleTableSlot *before, TupleTableSlot *after);
