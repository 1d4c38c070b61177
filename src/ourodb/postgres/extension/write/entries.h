/* The entries of indexes, as rows come and go. */

#pragma once

#include "../scan/cursor.h"

#include "access/genam.h"

/* Inserts an entry, as aminsert does. False if a deferrable constraint must be checked again. */
bool entry_insert(Relation table, Relation index, const Datum *values, const bool *nulls, Row row,
                  IndexUniqueCheck check);

/* Before a row changes: settles the claims if one may look at this row. In an index that drifts, a claim looks at its
 * key's owner, which must not be half changed.
 */
void entries_before_change(Relation table, Row row);

/* Deletes the entries of a row. PostgreSQL leaves that to VACUUM, and never tells an index. */
void entries_delete(Relation table, Row row, CommandId command);

/* Deletes the entries that an update outdates. Returns whether the new version needs any. */
bool entries_update(Relation table, Row old, TupleTableSlot *before, Row new, TupleTableSlot *after, CommandId command,
                    bool renews_all);

/* Another row with these values in a guarded unique index; it has no value if there is none. */
Row entry_find_twin(Relation table, Relation index, ReadView view, const Datum *values, const bool *nulls,
                    Bytes row_key);

/* Starts a cursor that finds nothing, if the executor is checking a row that the statement's batch will check. */
bool entries_skip_search(Cursor *cursor, Relation index);

/* Starts a cursor over the rows that may conflict with these values. Until the transaction ends, no more can come. */
void entries_find_conflicts(Cursor *cursor, Relation index, const Datum *values, const bool *nulls, ScanKey conditions);

/* Whether two rows differ in some columns, which are offset by FirstLowInvalidHeapAttributeNumber. */
bool columns_differ(const Bitmapset *columns, TupleTableSlot *before, TupleTableSlot *after);
