/* Locks and changes the stored rows of large objects. The callers check rights, and advance the command counter. */

#pragma once

#include "object_keys.h"

#include "nodes/lockoptions.h"

/* Locks an object, and returns its newest row. If there is none, the result has no owner, and nothing is locked. */
LargeObject object_try_lock(Oid oid, LockTupleMode mode);

/* Like object_try_lock, but raises 42704 if the object doesn't exist. */
LargeObject object_lock(Oid oid, LockTupleMode mode);

/* These raise 42704, and 23505 for the key of a row in a catalog. */
pg_noreturn void object_report_missing(Oid oid);
pg_noreturn void object_report_duplicate(Oid catalog, Bytes key);

/* Replaces the row of a locked object, and its entries under roles. Either version may be without an owner. */
void object_replace(LargeObject before, LargeObject after);

/* Replaces only the entries. It skips unknown roles, which a superuser's UPDATE of the catalog may name. */
void object_replace_roles(LargeObject before, LargeObject after);

/* Writes or deletes one key of a locked object. */
void object_put(Bytes key, Bytes value);

/* Returns an OID that no object has, and locks its key. */
Oid object_draw_oid(void);

/* The counterparts of PostgreSQL's inv_create, inv_write and inv_truncate. */
Oid object_create(Oid oid);
void object_write(Oid oid, int64 offset, Bytes bytes);
void object_truncate(Oid oid, int64 length);

/* Deletes an object that the caller has locked exclusively, with its pages, its comment and its labels. */
void object_drop(LargeObject object);
/* The same, but leaves the comment and the labels. */
void object_delete_rows(LargeObject object);

/* Calls `visit` for each pair of a span, with the newest values and the transaction's writes. */
void object_visit_pairs(Span span, void (*visit)(Pair pair, void *context), void *context);
