/* Keeps the large objects in the catalog consistent with the rows that name them.
 *
 * PostgreSQL reads large objects by its own snapshot, which is older than the moment of the tables. A commit between
 * the two would show its rows without its objects. So the writers of 0.6.0 and earlier committed in turn, and each signed one key.
 * The versions of that key tell a reader which writers its moment sees, and the reader adds these to its snapshot.
 * Such a writer's commit reaches a running server only in a standby cluster, through the applier, whose transaction
 * stands for it.
 */

#include "in_catalog.h"

#include "../base/shared_memory.h"
#include "../format/catalog_keys.h"
#include "../transaction/as_of.h"
#include "../transaction/snapshots.h"
#include "../transaction/transaction.h"

#include "access/xact.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/large_object.h"
#include "storage/lmgr.h"
#include "utils/memutils.h"
#include "utils/pgstat_internal.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

/* This is a stored format, in the byte order of the machine. Only `row_count` means anything to another server. */
typedef struct {
    int64 row_count; /* The rows in both catalogs of large objects. */
    TimestampTz server_start;
    FullTransactionId writer;
    FullTransactionId next; /* Above the writer's subtransactions. */
    Moment before;          /* Shows the previous signature. */
} Signature;
StaticAssertDecl(sizeof(Signature) == 40, "this is a stored format");

/* Another server's signature, and the applier's in its place. */
typedef struct {
    TimestampTz server_start;
    FullTransactionId writer;
    FullTransactionId applier;
} Adopted;

enum { ADOPTED_KEPT = 1 << 16 };

static Journal *adopted;

Bytes catalog_objects_signature_key(void) { return catalog_key(MyDatabaseId, KEY_LARGE_OBJECTS, InvalidOid); }

static Signature signature_at(Moment *moment) {
    Signature signature = {0};
    Pair pair = {.key = catalog_objects_signature_key()};
    gateway_get(CONNECTION_MAIN, moment, &pair, 1);
    if (!pair.value.data) return signature;
    bytes_require(pair.value, sizeof signature, "count of large objects");
    memcpy(&signature, pair.value.data, sizeof signature);
    return signature;
}

bool catalog_objects_are_among(List *tables) {
    return list_member_oid(tables, LargeObjectRelationId) || list_member_oid(tables, LargeObjectMetadataRelationId);
}

void catalog_objects_adopt(const Pair *pair) {
    if (!bytes_equal(pair->key, catalog_objects_signature_key()) || !pair->value.data) return;
    Signature signature;
    bytes_require(pair->value, sizeof signature, "count of large objects");
    memcpy(&signature, pair->value.data, sizeof signature);
    Adopted one = {signature.server_start, signature.writer, GetTopFullTransactionId()};
    *(Adopted *)journal_begin_item(adopted) = one;
    journal_finish_item(adopted);
}

/* A snapshot has the appliers that ended before it, and all that this server has had from its start. */
static Signature in_local_terms(Signature signature, Snapshot snapshot) {
    FullTransactionId oldest = FullTransactionIdFromAllowableAt(ReadNextFullTransactionId(), snapshot->xmin);
    Adopted one;
    for (int64 at = journal_count(adopted) - 1; at >= 0 && journal_read(adopted, at, &one); at--) {
        if (FullTransactionIdPrecedes(one.applier, oldest)) break;
        if (one.server_start != signature.server_start || !FullTransactionIdEquals(one.writer, signature.writer))
            continue;
        signature.server_start = PgStartTime;
        signature.writer = signature.next = one.applier;
        FullTransactionIdAdvance(&signature.next);
        break;
    }
    return signature;
}

static bool sees_writer(Snapshot snapshot, Signature signature) {
    FullTransactionId oldest = FullTransactionIdFromAllowableAt(ReadNextFullTransactionId(), snapshot->xmin);
    if (signature.server_start != PgStartTime || FullTransactionIdPrecedes(signature.writer, oldest)) return true;
    return !XidInMVCCSnapshot(XidFromFullTransactionId(signature.writer), snapshot);
}

void catalog_objects_catch_up(Snapshot snapshot) {
    Signature signature = signature_at(view_of(snapshot).moment);
    if (is_as_of && as_of_moment() && signature.before != signature_at(&(Moment){MOMENT_NEWEST}).before)
        as_of_refuse(LargeObjectRelationId, "has changed");
    Moment imported = snapshot_foreign_import_time();
    if (imported != MOMENT_NEW && signature.before != signature_at(&imported).before)
        snapshot_report_change("pg_largeobject");
    List *unseen = NIL;
    for (; !sees_writer(snapshot, signature = in_local_terms(signature, snapshot));
         signature = signature_at(&signature.before))
        unseen = lcons(memcpy(palloc_object(Signature), &signature, sizeof signature), unseen);
    /* The oldest comes first, so that an error leaves no gap. */
    foreach_ptr(Signature, each, unseen) {
        List *writer = list_make1_xid(XidFromFullTransactionId(each->writer));
        snapshot_reveal(snapshot, writer, XidFromFullTransactionId(each->next), TopTransactionContext);
    }
}

void catalog_objects_init(void) { adopted = journal_create(sizeof(Adopted), ADOPTED_KEPT); }
