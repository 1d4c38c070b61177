/* Compares an entry of an index with the row that it names. */

#pragma once

#include "cursor.h"

/* Whether a row, which may have no value, calls for an entry with this key. */
bool entry_is_of_row(Relation table, IndexLayout *layout, Bytes key, Row row);

/* The newest row that an entry names. It has no value if the entry has none, or is outdated. */
Row entry_owner(Relation table, IndexLayout *layout, Pair entry);

/* Whether the index has the entry that a row calls for. */
bool entry_exists(Relation table, IndexLayout *layout, ReadView view, Row row);

/* Whether a delete or an update has missed this entry of an index that drifts. Raises an error if none can tell. */
bool entry_is_left_over(Relation table, IndexLayout *layout, ReadView view, Pair entry);

/* Whether the cursor's row is no longer that of its entry. Raises an error if the search would lose the row. */
bool entry_is_skipped(const Cursor *cursor, IndexLayout *layout);
pg_noreturn void entry_report_outdated(const IndexLayout *layout);
