/* Recognizes the keys that can hardly be taken, since they lie under a row that this transaction has inserted. */

#pragma once

#include "../format/layouts.h"

/* Whether a key of a strict index begins with such a row's primary key, to which an immediate foreign key binds it. */
bool key_has_new_parent(Relation table, const IndexLayout *layout, Bytes key);
