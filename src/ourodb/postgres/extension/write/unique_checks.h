/* The keys of strict indexes, and the guards of the others. A transaction claims such a key when it first writes a value
 * there, which locks the key if the store has none, and locks the key when it first deletes it. A statement gathers
 * these claims, and settles them in batches, before its end at the latest.
 */

#pragma once

#include "../format/layouts.h"
#include "../transaction/buffer.h"
#include "guards.h"

void claims_init(void);

/* Claims the key of a written row or entry. The row is a duplicate if the key had a current one before. */
void claim_written(Relation table, IndexLayout *layout, BufferItem *item, Write *row);

/* Notes that the item's newest write has deleted its key, which must be locked. */
void claim_deleted(BufferItem *item);

/* The same in an index that drifts or is invalid, where the stored entry may turn out to be another row's than `owner`'s. */
void claim_deleted_if_own(BufferItem *item, BufferItem *owner);

/* Whether a duplicate's deletion of a key may join the pending one. It then gets the entry that the earlier has left. */
bool claim_may_delete_again(const BufferItem *item);

/* Notes the guard of an entry that goes. `new` is that of its successor, and may have no key. */
void claim_guards(Relation table, const IndexLayout *layout, Guard old, Guard new);

/* Notes the guard of a row's new entry, and the search for conflicts that follows its lock. */
void claim_check(Relation table, const IndexLayout *layout, Guard guard, BufferItem *item, Write *row);

/* Whether a pending claim of this key was made while its index was valid. */
bool claim_is_of_valid_index(const BufferItem *item);

/* Settles the current statement's claims, and returns whether it had any. */
bool claims_settle(void);

/* Before code that may read a table or catch errors: also settles the claims that an outer statement has left pending. */
void claims_settle_all(void);

/* Settles the deferred claims, before a commit or a utility statement. */
void claims_settle_put_off(void);
void claims_end(void);

/* transaction_lock_stored or transaction_lock_rows. */
typedef bool (*Locker)(Pair *pairs, int count, LockTupleMode mode, int flags);
/* Locks one key. If that has to wait, it first settles the claims of the statement's earlier rows. */
bool lock_after_claims(Locker lock, Pair *pair, LockTupleMode mode, int flags);
/* Whether an SQLSTATE blames a row's values. After such an error, a statement can still check its earlier rows. */
bool error_is_about_a_row(int code);
/* In PG_CATCH: raises the error again, or else that of an earlier row's duplicate, which PostgreSQL had met first. */
pg_noreturn void claims_rethrow(void);

/* Settles the claims of a table that no other transaction can change, which needs no locks. */
void claims_settle_alone(Relation table);
