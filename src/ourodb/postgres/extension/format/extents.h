/* The extents of the ranges and networks in a GiST index. */

#pragma once

#include "../base/bytes.h"
#include "boxes.h"

/* The coordinates from `first` to `last`. A greater bound never has a lesser coordinate, so values that overlap have
 * extents that intersect.
 */
typedef struct {
    uint128 first;
    uint128 last;
} Extent;

/* In a column of 128 bits, the coordinates of two fractional numbers that differ by 1 are so far apart: 10^23. */
#define FRACTION_UNIT ((int128)INT64CONST(100000000000) * INT64CONST(1000000000000))

/* The coordinate of the number 0, and the greatest of all. */
static inline uint128 extent_middle(const BoxColumn *column) { return (uint128)1 << (column->bits - 1); }
static inline uint128 extent_top(const BoxColumn *column) { return extent_middle(column) - 1 + extent_middle(column); }

/* Gives the extent of a value of the type anyrange, anymultirange, anyelement or inet. False if the value is empty. */
bool extent_of_value(const BoxColumn *column, Oid type, Datum value, Extent *extent);

/* An extent as an entry's value has it, and the way back. */
Bytes extent_encode(const BoxColumn *column, Extent extent);
Extent extent_decode(const BoxColumn *column, const char *bytes);

/* An extent as an entry's key has it. These bytes never fall when either coordinate rises. */
Bytes extent_corner(const BoxColumn *column, Extent extent);
