/* Lets queries insert, update, delete and lock the rows of pg_largeobject_metadata and pg_largeobject. */

#pragma once

void object_changes_init(void);
