/* Memory that all processes of the server share. The postmaster maps it, and its children inherit it. */

#pragma once

#include "postgres.h"

/* Zeroed. A page costs nothing until it is used. */
void *shared_memory(Size bytes);
/* The same in place of the caller's own mapping, or anywhere for NULL. */
void *shared_memory_at(void *room, Size bytes);

/* The latest items that any backend has added. They are numbered from 0 on. */
typedef struct Journal Journal;

Journal *journal_create(Size item_bytes, int room);

/* Returns the next item, and holds a spinlock until journal_finish_item. */
void *journal_begin_item(Journal *journal);
void journal_finish_item(Journal *journal);

int64 journal_count(Journal *journal);

/* False: a later item has taken its place. */
bool journal_read(Journal *journal, int64 number, void *item);
