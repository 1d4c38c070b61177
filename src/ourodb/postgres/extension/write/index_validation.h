/* Makes single entries of an invalid index agree with their rows, while other transactions write both. */

#pragma once

#include "../format/layouts.h"

typedef struct Repairs Repairs;

/* Creates an empty batch of repairs, which lasts as long as the current memory context. */
Repairs *repairs_create(Relation table, Relation index, IndexLayout *layout);

/* Notes an entry that may be missing or outdated, and carries out a full batch. The keys must not fall. */
void repairs_add(Repairs *repairs, Pair entry);

/* Commits the noted repairs, outside PostgreSQL's transaction. A duplicate raises an error. */
void repairs_carry_out(Repairs *repairs);
