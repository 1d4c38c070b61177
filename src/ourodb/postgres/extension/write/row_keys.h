/* The descriptor of a primary key that is rebuilt over rows which have their keys already. */

#pragma once

#include "../format/layouts.h"

/* How a table's rows lay before the build of an index. */
typedef struct {
    bool is_replaced; /* The index replaces a primary key, or may do so after REINDEX CONCURRENTLY's swap. */
    bool is_known;    /* This release can read the following. */
    SpaceDescriptor former;
} RowKeys;

/* Names the primary key that REINDEX CONCURRENTLY copies next, if that holds the rows. InvalidOid ends that. */
void row_keys_expect_copy(Oid primary);

/* Whether a copy of a primary key that holds the rows would have order entries. If not, it has nothing to build. */
bool row_keys_need_order_entries(Relation primary);

/* Call it before the build drops any storage. */
RowKeys row_keys_before_build(Relation table, Relation index, bool is_concurrent);

/* Gives the index its descriptor. Returns whether the rows have to move under its keys, in case it holds them. */
bool row_keys_describe(Relation table, Relation index, bool is_concurrent, const RowKeys *keys);
