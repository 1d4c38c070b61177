/* Changes large objects in the transaction's buffer, as PostgreSQL's inv_api.c changes them in its catalog.
 *
 * A writer shares the object's key (KEY SHARE), and locks the pages that it writes. So the writers of different pages
 * don't wait for each other. Creating, truncating and deleting lock the object's key exclusively, and then need no locks
 * on pages. A change of the owner or the ACL locks the key as an UPDATE of another column would.
 */

#include "object_rows.h"

#include "../format/rows.h"
#include "../transaction/buffer.h"
#include "../transaction/catalog_version.h"
#include "../transaction/oids.h"
#include "../transaction/transaction.h"

#include "access/table.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_authid.h"
#include "commands/comment.h"
#include "commands/seclabel.h"
#include "miscadmin.h"
#include "storage/large_object.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

/* The OIDs that the transaction has drawn in its last batch. Those from `next` on are not used yet. */
static struct {
    LocalTransactionId transaction;
    int64 earlier_count;
    int count;
    int next;
    Oid oids[BATCH_KEYS_MAX];
} drawn;

void object_report_missing(Oid oid) {
    ereport(ERROR, errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("large object %u does not exist", oid));
}

void object_report_duplicate(Oid catalog, Bytes key) {
    bool is_page = catalog == LargeObjectRelationId;
    const char *index = is_page ? "pg_largeobject_loid_pn_index" : "pg_largeobject_metadata_oid_index";
    char *shown = is_page ? psprintf("(loid, pageno)=(%u, %u)", object_key_first(key), object_key_second(key))
                          : psprintf("(oid)=(%u)", object_key_first(key));
    Relation table = table_open(catalog, AccessShareLock);
    ereport(ERROR, errcode(ERRCODE_UNIQUE_VIOLATION),
            errmsg("duplicate key value violates unique constraint \"%s\"", index),
            errdetail("Key %s already exists.", shown), errtableconstraint(table, index));
}

LargeObject object_try_lock(Oid oid, LockTupleMode mode) {
    return object_decode(oid, transaction_lock(object_key(oid), mode, FLAG_IF_PRESENT));
}

LargeObject object_lock(Oid oid, LockTupleMode mode) {
    LargeObject object = object_try_lock(oid, mode);
    if (!OidIsValid(object.owner)) object_report_missing(oid);
    return object;
}

/* Clients may choose OIDs too, so a drawn one counts only once its key is locked, and has no value. A request for each
 * object would dominate a load. So each batch is as large as all earlier ones of the transaction together.
 */
static void draw_batch(void) {
    drawn.earlier_count += drawn.count;
    drawn.count = drawn.next = 0;
    int count = Max(1, Min(drawn.earlier_count, BATCH_KEYS_MAX));
    Pair *keys = palloc_array(Pair, count);
    oids_note_drawn();
    for (int i = 0; i < count; i++) {
        drawn.oids[i] = GetNewObjectId();
        oids_note_drawn();
    }
    /* The counter may have wrapped around. */
    qsort(drawn.oids, count, sizeof(Oid), oid_cmp);
    for (int i = 0; i < count; i++) keys[i].key = object_key(drawn.oids[i]);
    if (transaction_lock_stored(keys, count, LockTupleExclusive, FLAG_IF_ABSENT | FLAG_NO_WAIT)) drawn.count = count;
}

/* Whether the transaction has locked a key exclusively that had no value then. A rollback may have released the lock. */
static bool is_claimed(const BufferItem *item) {
    return item && item->grant && item->grant->mode == LockTupleExclusive && item->grant->stored.length == 0;
}

Oid object_draw_oid(void) {
    if (drawn.transaction != MyProc->vxid.lxid) drawn.earlier_count = drawn.count = drawn.next = 0;
    drawn.transaction = MyProc->vxid.lxid;
    for (Oid oid = InvalidOid;;) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        if (drawn.next == drawn.count) draw_batch();
        while (drawn.next < drawn.count && !OidIsValid(oid)) {
            BufferItem *item = buffer_find(object_key(drawn.oids[drawn.next]));
            if (is_claimed(item) && !item->write) oid = drawn.oids[drawn.next];
            drawn.next++;
        }
        scratch_end();
        if (OidIsValid(oid)) return oid;
    }
}

static Oid claim_oid(Oid oid) {
    if (!OidIsValid(oid)) return object_draw_oid();
    if (transaction_lock(object_key(oid), LockTupleExclusive, FLAG_IF_ABSENT).data)
        object_report_duplicate(LargeObjectMetadataRelationId, object_key(oid));
    return oid;
}

void object_put(Bytes key, Bytes value) { buffer_put(key, value, GetCurrentCommandId(true) + 1); }

/* Returns the owner, the grantees and the grantors. PostgreSQL records no dependency on a role that can't be dropped. */
static List *roles_of(LargeObject object) {
    Oid *members;
    int count = aclmembers(object.acl, &members);
    List *roles = NIL;
    for (int i = 0; i <= count; i++) {
        Oid role = i < count ? members[i] : object.owner;
        if (OidIsValid(role) && !IsPinnedObject(AuthIdRelationId, role)) roles = list_append_unique_oid(roles, role);
    }
    return roles;
}

static void replace_roles(LargeObject before, LargeObject after, bool allows_unknown) {
    List *former = roles_of(before), *present = roles_of(after);
    foreach_oid(role, list_difference_oid(former, present)) object_put(object_role_key(role, after.oid), NO_BYTES);
    foreach_oid(role, present) {
        if (list_member_oid(former, role) && (role == before.owner) == (role == after.owner)) continue;
        if (allows_unknown && !SearchSysCacheExists1(AUTHOID, ObjectIdGetDatum(role))) continue;
        /* DROP ROLE waits for this lock, and then finds the entry. */
        if (!list_member_oid(former, role)) shdepLockAndCheckObject(AuthIdRelationId, role);
        char kind = role == after.owner ? SHARED_DEPENDENCY_OWNER : SHARED_DEPENDENCY_ACL;
        object_put(object_role_key(role, after.oid), (Bytes){&kind, sizeof kind});
    }
}

void object_replace_roles(LargeObject before, LargeObject after) { replace_roles(before, after, true); }

void object_replace(LargeObject before, LargeObject after) {
    replace_roles(before, after, false);
    object_put(object_key(after.oid), object_encode(after));
}

Oid object_create(Oid oid) {
    oid = claim_oid(oid);
    Acl *acl = get_user_default_acl(OBJECT_LARGEOBJECT, GetUserId(), InvalidOid);
    object_replace((LargeObject){.oid = oid}, (LargeObject){oid, GetUserId(), acl});
    return oid;
}

/* Fills in the newest values of the pages of a locked object, and locks them. Nobody else can see a new object, and the
 * store has none of its pages, so these take no request.
 */
static void lock_pages(Oid oid, Pair *pages, int count) {
    if (!is_claimed(buffer_find(object_key(oid)))) transaction_lock_stored(pages, count, LockTupleExclusive, 0);
    for (int i = 0; i < count; i++) {
        Write *own = item_write_seen(buffer_find(pages[i].key), InvalidCommandId);
        if (own) pages[i].value = own->value;
    }
}

/* Writes bytes into a page at an offset. The page then has `length` bytes, with zeros where it had none. */
static void put_page(Pair page, int offset, Bytes bytes, int length) {
    Bytes former = object_page_decode(page.value);
    char content[LOBLKSIZE] = {0};
    memcpy(content, former.data, former.length);
    memcpy(content + offset, bytes.data, bytes.length);
    object_put(page.key, object_page_encode((Bytes){content, length}));
}

void object_write(Oid oid, int64 offset, Bytes bytes) {
    if (bytes.length == 0) return;
    if (offset + bytes.length > MAX_LARGE_OBJECT_SIZE)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("invalid large object write request size: %d", bytes.length));
    object_lock(oid, LockTupleKeyShare);
    while (bytes.length > 0) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        int64 first = offset / LOBLKSIZE, last = (offset + bytes.length - 1) / LOBLKSIZE;
        int count = Min(last - first + 1, LOCKED_PAGES_MAX);
        Pair *pages = palloc0_array(Pair, count);
        for (int i = 0; i < count; i++) pages[i].key = object_page_key(oid, first + i);
        lock_pages(oid, pages, count);
        for (int i = 0; i < count; i++) {
            int start = offset % LOBLKSIZE;
            Bytes part = {bytes.data, Min(bytes.length, LOBLKSIZE - start)};
            put_page(pages[i], start, part, Max(start + part.length, object_page_decode(pages[i].value).length));
            bytes = bytes_from(bytes, part.length);
            offset += part.length;
        }
        scratch_end();
    }
}

void object_visit_pairs(Span span, void (*visit)(Pair pair, void *context), void *context) {
    MemoryContext caller = CurrentMemoryContext;
    while (!span_is_empty(span)) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Pair *pairs;
        int count = transaction_scan(view_newest(), &span, false, BATCH_KEYS_MAX, &pairs);
        span.first = bytes_copy(caller, span.first);
        for (int i = 0; i < count; i++) visit(pairs[i], context);
        scratch_end();
    }
}

static void delete_pair(Pair pair, void *context) { object_put(pair.key, NO_BYTES); }

static void delete_pages(Oid oid, uint32 first) {
    Span all = span_under(object_key_in(MyDatabaseId, LargeObjectRelationId, oid));
    object_visit_pairs((Span){object_page_key(oid, first), all.end}, delete_pair, NULL);
}

/* As in PostgreSQL, the page in which the object ends exists afterwards, even if it is empty. */
void object_truncate(Oid oid, int64 length) {
    if (length < 0 || length > MAX_LARGE_OBJECT_SIZE)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("invalid large object truncation target: " INT64_FORMAT, length));
    object_lock(oid, LockTupleExclusive);
    Pair last = {.key = object_page_key(oid, length / LOBLKSIZE)};
    lock_pages(oid, &last, 1);
    put_page(last, 0, (Bytes){"", 0}, length % LOBLKSIZE);
    delete_pages(oid, length / LOBLKSIZE + 1);
}

void object_delete_rows(LargeObject object) {
    object_replace(object, (LargeObject){.oid = object.oid});
    delete_pages(object.oid, 0);
}

void object_drop(LargeObject object) {
    InvokeObjectDropHook(LargeObjectRelationId, object.oid, 0);
    object_delete_rows(object);
    /* The lock's last holder may have committed a comment, which the local catalog has yet to get. */
    catalog_version_expire();
    catalog_version_refresh();
    DeleteComments(object.oid, LargeObjectRelationId, 0);
    DeleteSecurityLabel(&(ObjectAddress){LargeObjectRelationId, object.oid, 0});
}
