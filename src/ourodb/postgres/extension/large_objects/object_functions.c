/* The lo_* functions, which statements and the fast-path calls of drivers reach alike.
 *
 * PostgreSQL writes its catalogs past any access method, so the functions that write are replaced. Those that open, read
 * and seek stay PostgreSQL's own, and object_scans.c gives them the store's rows. So PostgreSQL also checks the rights,
 * and keeps each descriptor's snapshot and position. It doesn't tell a descriptor's object, which this file notes.
 *
 * An extension in C calls these functions by their symbols, or those of inv_api.c below them. So its library gets the
 * replacements too (library_imports.c).
 */

#include "object_functions.h"

#include <fcntl.h>
#include <unistd.h>

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/internals.h"
#include "../format/rows.h"
#include "../transaction/as_of.h"
#include "../transaction/transaction.h"
#include "in_catalog.h"
#include "migration.h"
#include "object_rows.h"

#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "libpq/be-fsstubs.h"
#include "libpq/libpq-fs.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "storage/large_object.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

enum { IMPORTED_BYTES = 128 * LOBLKSIZE };

typedef struct {
    Oid object; /* InvalidOid: the descriptor is closed. */
    bool is_writable;
    SubTransactionId opened_in;
} Descriptor;

/* By PostgreSQL's numbers of the descriptors. */
static Descriptor *descriptors;
static int descriptor_count;

/* Prepares a look-up by the active snapshot, if that has its objects in the catalog. */
static void catch_up(void) {
    if (ActiveSnapshotSet() && !objects_are_stored_for(GetActiveSnapshot()))
        catalog_objects_catch_up(GetActiveSnapshot());
}

void object_functions_prepare_query(QueryDesc *query) {
    if (catalog_objects_are_among(query->plannedstmt->relationOids) && !objects_are_stored_for(query->snapshot))
        catalog_objects_catch_up(query->snapshot);
}

/* False in a read-only transaction, where PostgreSQL's own function raises the error. */
static bool writes_store(void) {
    /* A fast-path call passes no hook that would make a transaction under ourodb.as_of read-only. */
    as_of_begin_statement();
    if (XactReadOnly) return false;
    objects_begin_write();
    return true;
}

/* Each write ends as PostgreSQL's does, so that the next function of the statement sees it. */
static void end_write(void) {
    scratch_end();
    CommandCounterIncrement();
}

static Bytes bytes_in(bytea *data) { return (Bytes){VARDATA_ANY(data), VARSIZE_ANY_EXHDR(data)}; }

/* Under ourodb.as_of, PostgreSQL checks the rights of that time. A user must not regain one that was revoked since. */
static void require_present_right(Oid oid) {
    if (!is_as_of || !as_of_moment() || superuser() || lo_compat_privileges) return;
    LargeObject object = object_decode(oid, transaction_get_one(view_newest(), object_key(oid)));
    if (!OidIsValid(object.owner)) return;
    Acl *acl = object.acl ? object.acl : acldefault(OBJECT_LARGEOBJECT, object.owner);
    if (!aclmask(acl, GetUserId(), object.owner, ACL_SELECT, ACLMASK_ANY))
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied for large object %u", oid));
}

static Datum look_up(PG_FUNCTION_ARGS) {
    catch_up();
    PGFunction original = internals_original(fcinfo->flinfo->fn_oid);
    if (!original) refuse("an alias of this function", "Call the built-in function.");
    return original(fcinfo);
}

static Datum read_object(PG_FUNCTION_ARGS) {
    require_present_right(PG_GETARG_OID(0));
    return look_up(fcinfo);
}

static Datum open_object(PG_FUNCTION_ARGS) {
    require_present_right(PG_GETARG_OID(0));
    catch_up();
    int number = DatumGetInt32(be_lo_open(fcinfo));
    if (number >= descriptor_count) {
        int count = 2 * number + 1;
        descriptors = descriptors ? repalloc0_array(descriptors, Descriptor, descriptor_count, count)
                                  : MemoryContextAllocZero(TopTransactionContext, count * sizeof(Descriptor));
        descriptor_count = count;
    }
    descriptors[number] = (Descriptor){PG_GETARG_OID(0), PG_GETARG_INT32(1) & INV_WRITE, GetCurrentSubTransactionId()};
    PG_RETURN_INT32(number);
}

static Datum close_object(PG_FUNCTION_ARGS) {
    Datum result = be_lo_close(fcinfo);
    if (PG_GETARG_INT32(0) < descriptor_count) descriptors[PG_GETARG_INT32(0)] = (Descriptor){0};
    return result;
}

/* Returns the stored object that a descriptor may write. InvalidOid: PostgreSQL's function writes, or raises an error. */
static Oid object_to_write(int number) {
    bool is_writable = 0 <= number && number < descriptor_count && descriptors[number].is_writable;
    return is_writable && writes_store() ? descriptors[number].object : InvalidOid;
}

static int write_bytes(int number, const char *data, int length) {
    Oid oid = object_to_write(number);
    if (!OidIsValid(oid) || length < 0) return lo_write(number, data, length);
    scratch_begin();
    object_write(oid, DatumGetInt64(DirectFunctionCall1(be_lo_tell64, Int32GetDatum(number))), (Bytes){data, length});
    DirectFunctionCall3(be_lo_lseek64, Int32GetDatum(number), Int64GetDatum(length), Int32GetDatum(SEEK_CUR));
    end_write();
    return length;
}

static Datum write_descriptor(PG_FUNCTION_ARGS) {
    if (!OidIsValid(object_to_write(PG_GETARG_INT32(0)))) return be_lowrite(fcinfo);
    Bytes bytes = bytes_in(PG_GETARG_BYTEA_PP(1));
    PG_RETURN_INT32(write_bytes(PG_GETARG_INT32(0), bytes.data, bytes.length));
}

static Datum truncate_to(int64 length, PGFunction original, FunctionCallInfo fcinfo) {
    Oid oid = object_to_write(PG_GETARG_INT32(0));
    if (!OidIsValid(oid)) return original(fcinfo);
    scratch_begin();
    object_truncate(oid, length);
    end_write();
    PG_RETURN_INT32(0);
}

static Datum truncate_32(PG_FUNCTION_ARGS) { return truncate_to(PG_GETARG_INT32(1), be_lo_truncate, fcinfo); }

static Datum truncate_64(PG_FUNCTION_ARGS) { return truncate_to(PG_GETARG_INT64(1), be_lo_truncate64, fcinfo); }

static Datum put_bytes(PG_FUNCTION_ARGS) {
    if (!writes_store()) {
        catch_up();
        return be_lo_put(fcinfo);
    }
    scratch_begin();
    LargeObjectDesc *opened = inv_open(PG_GETARG_OID(0), INV_WRITE, CurrentMemoryContext);
    object_write(opened->id, inv_seek(opened, PG_GETARG_INT64(1), SEEK_SET), bytes_in(PG_GETARG_BYTEA_PP(2)));
    end_write();
    PG_RETURN_VOID();
}

static Oid create_object(Oid oid) {
    scratch_begin();
    oid = object_create(oid);
    InvokeObjectPostCreateHook(LargeObjectRelationId, oid, 0);
    end_write();
    return oid;
}

/* Default privileges may keep even the owner from filling a new object. PostgreSQL checks that as it opens it. */
static Oid create_to_fill(Oid oid) {
    oid = create_object(oid);
    if (!superuser()) inv_close(inv_open(oid, INV_WRITE, CurrentMemoryContext));
    return oid;
}

static void fill(Oid oid, int64 offset, Bytes bytes) {
    scratch_begin();
    object_write(oid, offset, bytes);
    end_write();
}

static Datum create_any(PG_FUNCTION_ARGS) {
    return writes_store() ? ObjectIdGetDatum(create_object(InvalidOid)) : be_lo_creat(fcinfo);
}

static Datum create_numbered(PG_FUNCTION_ARGS) {
    return writes_store() ? ObjectIdGetDatum(create_object(PG_GETARG_OID(0))) : be_lo_create(fcinfo);
}

static Datum create_from_bytes(PG_FUNCTION_ARGS) {
    if (!writes_store()) return be_lo_from_bytea(fcinfo);
    Oid oid = create_to_fill(PG_GETARG_OID(0));
    fill(oid, 0, bytes_in(PG_GETARG_BYTEA_PP(1)));
    PG_RETURN_OID(oid);
}

static Oid import_file(const char *path, Oid oid) {
    int file = OpenTransientFile(path, O_RDONLY | PG_BINARY);
    if (file < 0) ereport(ERROR, errcode_for_file_access(), errmsg("could not open server file \"%s\": %m", path));
    oid = create_to_fill(oid);
    char *bytes = palloc(IMPORTED_BYTES);
    int64 offset = 0;
    for (int count; (count = read(file, bytes, IMPORTED_BYTES)) != 0; offset += count) {
        if (count < 0) ereport(ERROR, errcode_for_file_access(), errmsg("could not read server file \"%s\": %m", path));
        fill(oid, offset, (Bytes){bytes, count});
    }
    pfree(bytes);
    CloseTransientFile(file);
    return oid;
}

static Datum import_any(PG_FUNCTION_ARGS) {
    if (!writes_store()) return be_lo_import(fcinfo);
    PG_RETURN_OID(import_file(text_to_cstring(PG_GETARG_TEXT_PP(0)), InvalidOid));
}

static Datum import_numbered(PG_FUNCTION_ARGS) {
    if (!writes_store()) return be_lo_import_with_oid(fcinfo);
    PG_RETURN_OID(import_file(text_to_cstring(PG_GETARG_TEXT_PP(0)), PG_GETARG_OID(1)));
}

static void close_descriptors_of(Oid oid) {
    for (int number = 0; number < descriptor_count; number++) {
        if (OidIsValid(oid) && descriptors[number].object == oid)
            DirectFunctionCall1(close_object, Int32GetDatum(number));
    }
}

static void require_owner(Oid oid) {
    if (!lo_compat_privileges && !object_ownercheck(LargeObjectRelationId, oid, GetUserId()))
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("must be owner of large object %u", oid));
}

/* The check comes first, so that nobody locks another's object. It is repeated, since the lock may wait for a new owner. */
static Datum unlink_object(PG_FUNCTION_ARGS) {
    Oid oid = PG_GETARG_OID(0);
    if (!writes_store()) {
        catch_up();
        Datum result = be_lo_unlink(fcinfo);
        for (int number = 0; number < descriptor_count; number++) {
            if (descriptors[number].object == oid) descriptors[number] = (Descriptor){0};
        }
        return result;
    }
    scratch_begin();
    if (!superuser() && !LargeObjectExists(oid)) object_report_missing(oid);
    require_owner(oid);
    close_descriptors_of(oid);
    LargeObject object = object_lock(oid, LockTupleExclusive);
    if (!has_privs_of_role(GetUserId(), object.owner)) require_owner(oid);
    object_drop(object);
    end_write();
    PG_RETURN_INT32(1);
}

/* PostgreSQL lets C code write even in a read-only transaction. */
bool objects_begin_library_write(void) {
    as_of_begin_statement();
    if (is_as_of && XactReadOnly) return false;
    objects_begin_write();
    return true;
}

static Oid create_for_library(Oid oid) { return objects_begin_library_write() ? create_object(oid) : inv_create(oid); }

/* PostgreSQL's function refuses a descriptor that isn't open for writing. */
static bool writes_store_by(const LargeObjectDesc *opened) {
    return opened->flags & IFS_WRLOCK && objects_begin_library_write();
}

static int write_for_library(LargeObjectDesc *opened, const char *data, int length) {
    if (length <= 0 || !writes_store_by(opened)) return inv_write(opened, data, length);
    fill(opened->id, opened->offset, (Bytes){data, length});
    opened->offset += length;
    return length;
}

static void truncate_for_library(LargeObjectDesc *opened, int64 length) {
    if (!writes_store_by(opened)) {
        inv_truncate(opened, length);
        return;
    }
    scratch_begin();
    object_truncate(opened->id, length);
    end_write();
}

/* As in PostgreSQL, the caller checks the rights. */
static int drop_for_library(Oid oid) {
    if (!objects_begin_library_write()) return inv_drop(oid);
    scratch_begin();
    object_drop(object_lock(oid, LockTupleExclusive));
    end_write();
    return 1;
}

void object_functions_list_imports(void (*add)(const char *symbol, pg_funcptr_t replacement)) {
    add("inv_create", (pg_funcptr_t)create_for_library);
    add("inv_write", (pg_funcptr_t)write_for_library);
    add("inv_truncate", (pg_funcptr_t)truncate_for_library);
    add("inv_drop", (pg_funcptr_t)drop_for_library);
    add("lo_write", (pg_funcptr_t)write_bytes);
    add("be_lo_open", (pg_funcptr_t)open_object);
    add("be_lo_close", (pg_funcptr_t)close_object);
    add("be_lowrite", (pg_funcptr_t)write_descriptor);
    add("be_lo_truncate", (pg_funcptr_t)truncate_32);
    add("be_lo_truncate64", (pg_funcptr_t)truncate_64);
    add("be_lo_put", (pg_funcptr_t)put_bytes);
    add("be_lo_creat", (pg_funcptr_t)create_any);
    add("be_lo_create", (pg_funcptr_t)create_numbered);
    add("be_lo_from_bytea", (pg_funcptr_t)create_from_bytes);
    add("be_lo_import", (pg_funcptr_t)import_any);
    add("be_lo_import_with_oid", (pg_funcptr_t)import_numbered);
    add("be_lo_unlink", (pg_funcptr_t)unlink_object);
}

static void on_transaction(XactEvent event, void *argument) {
    if (event == XACT_EVENT_PRE_COMMIT) return;
    descriptors = NULL;
    descriptor_count = 0;
}

/* PostgreSQL closes the descriptors of a subtransaction that it rolls back. */
static void on_subtransaction(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument) {
    for (int number = 0; event == SUBXACT_EVENT_ABORT_SUB && number < descriptor_count; number++) {
        if (descriptors[number].opened_in >= own) descriptors[number] = (Descriptor){0};
    }
}

static const struct {
    Oid oid;
    PGFunction replacement;
} FUNCTIONS[] = {
    {F_LO_OPEN, open_object},
    {F_LO_CLOSE, close_object},
    {F_LOWRITE, write_descriptor},
    {F_LO_TRUNCATE, truncate_32},
    {F_LO_TRUNCATE64, truncate_64},
    {F_LO_PUT, put_bytes},
    {F_LO_CREAT, create_any},
    {F_LO_CREATE, create_numbered},
    {F_LO_FROM_BYTEA, create_from_bytes},
    {F_LO_IMPORT_TEXT, import_any},
    {F_LO_IMPORT_TEXT_OID, import_numbered},
    {F_LO_UNLINK, unlink_object},
    {F_LO_GET_OID, read_object},
    {F_LO_GET_OID_INT8_INT4, read_object},
    {F_LO_EXPORT, read_object},
    {F_HAS_LARGEOBJECT_PRIVILEGE_OID_TEXT, look_up},
    {F_HAS_LARGEOBJECT_PRIVILEGE_OID_OID_TEXT, look_up},
    {F_HAS_LARGEOBJECT_PRIVILEGE_NAME_OID_TEXT, look_up},
};

void object_functions_init(void) {
    for (size_t i = 0; i < lengthof(FUNCTIONS); i++) builtin_replace(FUNCTIONS[i].oid, FUNCTIONS[i].replacement);
    RegisterXactCallback(on_transaction, NULL);
    RegisterSubXactCallback(on_subtransaction, NULL);
}
