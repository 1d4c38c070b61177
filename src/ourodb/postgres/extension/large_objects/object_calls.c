/* Leads an extension's writes of the catalogs of large objects to the store.
 *
 * C code may go below inv_api.c, and do what PostgreSQL does there: call LargeObjectCreate() or CatalogTupleInsert(), and
 * record the object's roles. These functions write the local heap, which nobody reads after the migration. So a library
 * gets the following ones instead (library_imports.c). They leave all other catalogs to PostgreSQL's functions, and like
 * those they don't advance the command counter.
 */

#include "object_calls.h"

#include "../format/rows.h"
#include "object_changes.h"
#include "object_functions.h"
#include "object_rights.h"
#include "object_rows.h"
#include "object_tuples.h"

#include "access/heapam.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/indexing.h"
#include "commands/alter.h"

/* `catalog` may also be the class of an object's address. */
static bool writes_store(Oid catalog) { return is_large_object_catalog(catalog) && objects_begin_library_write(); }

static Oid create_object(Oid oid) {
    if (!objects_begin_library_write()) return LargeObjectCreate(oid);
    scratch_begin();
    oid = object_create(oid);
    scratch_end();
    return oid;
}

static void delete_object(Oid oid, void (*delete)(LargeObject object)) {
    scratch_begin();
    delete(object_lock(oid, LockTupleExclusive));
    scratch_end();
}

static void drop_rows(Oid oid) {
    if (objects_begin_library_write()) delete_object(oid, object_delete_rows);
    else LargeObjectDrop(oid);
}

/* Unlike the others, PostgreSQL's function advances the command counter. */
static void drop_object(const ObjectAddress *object, DropBehavior behavior, int flags) {
    if (!writes_store(object->classId)) {
        performDeletion(object, behavior, flags);
        return;
    }
    delete_object(object->objectId, object_drop);
    CommandCounterIncrement();
}

static Oid draw_oid(Relation table, Oid index, AttrNumber column) {
    return writes_store(RelationGetRelid(table)) ? object_draw_oid() : GetNewOidWithIndex(table, index, column);
}

/* Does the work of object_change_row. False: the row belongs to the local heap. */
static bool change_row(Relation table, ItemPointer ctid, HeapTuple tuple) {
    if (!writes_store(RelationGetRelid(table))) return false;
    if (ctid && !object_ctid_is_stored(table, ctid))
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("could not serialize access, because the row was read before the migration of large objects"),
                errhint("Run the transaction again. This happens only once after the upgrade from OuroDB 0.5.0."));
    object_change_row(table, ctid, tuple);
    return true;
}

static void insert_row(Relation table, HeapTuple tuple) {
    if (!change_row(table, NULL, tuple)) CatalogTupleInsert(table, tuple);
}

static void insert_with_indexes(Relation table, HeapTuple tuple, CatalogIndexState indexes) {
    if (!change_row(table, NULL, tuple)) CatalogTupleInsertWithInfo(table, tuple, indexes);
}

static void insert_rows(Relation table, TupleTableSlot **slots, int count, CatalogIndexState indexes) {
    if (!writes_store(RelationGetRelid(table))) CatalogTuplesMultiInsertWithInfo(table, slots, count, indexes);
    else
        for (int i = 0; i < count; i++) simple_table_tuple_insert(table, slots[i]);
}

static void update_row(Relation table, ItemPointer ctid, HeapTuple tuple) {
    if (!change_row(table, ctid, tuple)) CatalogTupleUpdate(table, ctid, tuple);
}

static void update_with_indexes(Relation table, ItemPointer ctid, HeapTuple tuple, CatalogIndexState indexes) {
    if (!change_row(table, ctid, tuple)) CatalogTupleUpdateWithInfo(table, ctid, tuple, indexes);
}

/* CatalogTupleDelete() only calls this function. Rows can't be inserted or updated below the catalog's functions, since
 * they would lack their index entries.
 */
static void delete_row(Relation table, ItemPointer ctid) {
    if (!change_row(table, ctid, NULL)) simple_heap_delete(table, ctid);
}

/* A stored object's entries under its roles follow from its row. A row in pg_shdepend would outlive the object, and keep
 * its role from being dropped. So the next five functions record nothing for such an object.
 */
static void record_role(ObjectAddress *object, ObjectAddress *role, SharedDependencyType kind) {
    if (!writes_store(object->classId)) recordSharedDependencyOn(object, role, kind);
}

static void record_owner(Oid class, Oid oid, Oid owner) {
    if (!writes_store(class)) recordDependencyOnOwner(class, oid, owner);
}

static void record_new_owner(Oid class, Oid oid, Oid owner) {
    if (!writes_store(class)) changeDependencyOnOwner(class, oid, owner);
}

static void record_acl(Oid class, Oid oid, int32 column, Oid owner, Acl *acl) {
    if (!writes_store(class)) recordDependencyOnNewAcl(class, oid, column, owner, acl);
}

static void record_new_acl(Oid class, Oid oid, int32 column, Oid owner, int former_count, Oid *former, int count,
                           Oid *roles) {
    if (!writes_store(class)) updateAclDependencies(class, oid, column, owner, former_count, former, count, roles);
}

static void change_owner(Oid class, Oid oid, Oid owner) {
    if (writes_store(class)) object_rights_give(oid, owner);
    else AlterObjectOwner_internal(class, oid, owner);
}

static void grant(GrantStmt *statement) {
    Node *rest = (Node *)statement;
    RightsWork work = object_rights_begin(&rest);
    ExecuteGrantStmt((GrantStmt *)rest);
    object_rights_finish(work);
}

void object_calls_list_imports(void (*add)(const char *symbol, pg_funcptr_t replacement)) {
    add("LargeObjectCreate", (pg_funcptr_t)create_object);
    add("LargeObjectDrop", (pg_funcptr_t)drop_rows);
    add("performDeletion", (pg_funcptr_t)drop_object);
    add("GetNewOidWithIndex", (pg_funcptr_t)draw_oid);
    add("CatalogTupleInsert", (pg_funcptr_t)insert_row);
    add("CatalogTupleInsertWithInfo", (pg_funcptr_t)insert_with_indexes);
    add("CatalogTuplesMultiInsertWithInfo", (pg_funcptr_t)insert_rows);
    add("CatalogTupleUpdate", (pg_funcptr_t)update_row);
    add("CatalogTupleUpdateWithInfo", (pg_funcptr_t)update_with_indexes);
    add("CatalogTupleDelete", (pg_funcptr_t)delete_row);
    add("simple_heap_delete", (pg_funcptr_t)delete_row);
    add("recordSharedDependencyOn", (pg_funcptr_t)record_role);
    add("recordDependencyOnOwner", (pg_funcptr_t)record_owner);
    add("changeDependencyOnOwner", (pg_funcptr_t)record_new_owner);
    add("recordDependencyOnNewAcl", (pg_funcptr_t)record_acl);
    add("updateAclDependencies", (pg_funcptr_t)record_new_acl);
    add("AlterObjectOwner_internal", (pg_funcptr_t)change_owner);
    add("ExecuteGrantStmt", (pg_funcptr_t)grant);
}
