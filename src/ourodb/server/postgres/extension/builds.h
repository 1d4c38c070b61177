/* Fills new spaces, of any size: builds indexes, and rewrites tables. */

#pragma once

#include "shapes.h"

#include "access/genam.h"

/* Gives a table or an index a new, empty space, and returns it. The commit drops the old one. */
Bytes build_new_space(Relation relation);

/* Writes to a space that the current statement made. */
void build_put(Bytes key, Bytes value);

/* Like ambuild. */
IndexBuildResult *build_index(Relation table, Relation index, IndexInfo *info);

/* Copies the rows under their keys and without dropped columns, and returns their count. */
double build_copy(Relation from, Relation to);

/* Builds the indexes anew that PostgreSQL has kept through ALTER TABLE, although their keys have changed. */
void build_after_alter(AlterTableStmt *statement);
