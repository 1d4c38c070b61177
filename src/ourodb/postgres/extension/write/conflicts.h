/* Finds the rows that conflict with new ones in a guarded or an invalid index, for many at once. */

#pragma once

#include "../base/moments.h"
#include "../format/layouts.h"

/* The search for one new row. Its transaction must hold the row's guard (guards.h), or its key in a strict index. */
typedef struct Probe {
    IndexValues wanted;
    Bytes row_key;     /* The new row, which doesn't conflict with itself; or NO_BYTES. */
    uint32 last_write; /* The search ignores the transaction's later writes (Write.number). */
    Row conflict;      /* The first conflicting row found. Without one it has no value. */
    Bytes former;      /* In a strict index: the value of the entry that the new row's has replaced. */
} Probe;

/* Searches the stored entries that the transaction hasn't overwritten. The moment must be later than the guards' locks. */
void conflicts_find_stored(Relation table, Relation index, Moment *moment, Probe *probes, int count);

/* Searches the transaction's own entries, unless the probe has its conflict already. */
void conflict_find_own(Relation table, Relation index, Probe *probe);

/* Does both. In a strict index it only looks at the rows of the former entries. `is_alone`: the transaction has locked the
 * table, and needs no guards.
 */
void conflicts_find(Relation table, Relation index, Probe *probes, int count, bool is_alone);

/* Warns if the keys of a new exclusion constraint have none of its values, so that each check reads all rows. */
void conflicts_warn_of_scans(Relation index);

/* Whether the index's constraint forbids a row beside these values. */
bool row_conflicts(Relation table, Relation index, Row row, const Datum *values, const bool *nulls);

pg_noreturn void report_duplicate(Relation table, Oid index, const Datum *values, const bool *nulls, bool is_building);
pg_noreturn void report_conflict(Relation table, Relation index, const Probe *probe);
