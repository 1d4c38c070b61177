/* Every rewrite gives a relation a new space, which inherits the shards of its last (kv/gateway/shards.py). */

#pragma once

#include "../base/gateway.h"
#include "../format/layouts.h"

/* Lets the new key prefix (space) of a table or index inherit shards, which are its own range borders and locations,
 * before it gets keys. `template` is the space that it copies, or NO_BYTES. Returns whether it has shards.
 */
bool placement_inherit(Bytes space, Bytes template);

/* Whether any relation of the cluster has shards. */
bool placement_is_used(void);

/* Whether parts of the keys that a layout describes are placed by value. */
bool placement_is_by_value(const IndexLayout *layout);

/* Places a constraint's order entries like its keys. Warns if that is impossible, and returns whether it has placed any. */
bool placement_follow(IndexLayout *layout);

/* Called before a relation gets shards (its own range borders and locations). `space` is its new key prefix, or
 * NO_BYTES.
 */
void placement_note(Oid relation, Bytes space);

/* Waits until the ranges under a table's or index's key prefix are split and placed, or warns after a while. */
void placement_await(Bytes space);

void placement_end(void);
