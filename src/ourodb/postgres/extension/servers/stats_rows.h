/* Rows of pg_stat_statements and pg_stat_database, in a form that servers can exchange, store and add up.
 *
 * An encoded row is a stored format, with big-endian numbers:
 *
 *   u32 database | u32 user | u64 query | u8 whether it is of the top level | u64 a bit for each value that isn't 0 |
 *   those values, as doubles | u8 the text's encoding | i32 its length, or -1 | the text
 */

#pragma once

#include "../base/bytes.h"

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

enum { STATS_VALUES_MAX = 48 };

/* A double holds counts and timestamps exactly, up to 2^53. */
typedef struct {
    Oid database;
    Oid user;
    int64 query;
    bool is_top_level;
    double values[STATS_VALUES_MAX];
    int encoding;
    Bytes text;
} StatsRow;

/* How the values of two servers combine. For the least, 0 means that a server has none. */
typedef enum { COMBINE_SUM, COMBINE_LEAST, COMBINE_GREATEST } Combination;

/* If the texts together exceed `text_bytes_max`, the longest are cut short. */
Bytes stats_rows_encode(List *rows, int64 text_bytes_max);
/* Appends to a list of StatsRow. Their texts stay in the encoded bytes. */
List *stats_rows_decode(List *rows, Bytes encoded);

/* Returns one row for each key. `combination` is asked for each position of a value. */
List *stats_rows_sum(List *rows, Combination (*combination)(int position));
