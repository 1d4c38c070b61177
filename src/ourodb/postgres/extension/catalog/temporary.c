/* Decides whether a catalog row belongs to a temporary object.
 *
 * Each catalog row describes one object. An object is temporary if pg_depend says that it lies in a temporary schema,
 * or is a part of a temporary object. No object ever changes sides, so the rows that the transaction has deleted count
 * too.
 */

#include "temporary.h"

#include "../base/errors.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_aggregate.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_description.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_foreign_table.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_init_privs.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_range.h"
#include "catalog/pg_seclabel.h"
#include "catalog/pg_sequence.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_statistic.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_statistic_ext_data.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_ts_config_map.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

typedef struct {
    Oid catalog;
    Oid oid;
} Object;

typedef struct {
    Object object;
    bool is_temporary;
} KnownObject;

static bool is_temporary(HTAB *answers, Object object);

HTAB *temporary_answers(void) {
    HASHCTL layout = {.keysize = sizeof(Object), .entrysize = sizeof(KnownObject), .hcxt = CurrentMemoryContext};
    return hash_create("temporary objects", 64, &layout, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Every catalog's row begins with the OIDs that say what it describes. */
static Object object_of(Oid catalog, HeapTuple row) {
    const Oid *columns = (const Oid *)GETSTRUCT(row);
    switch (catalog) {
    case AttributeRelationId:
    case ForeignTableRelationId:
    case IndexRelationId:
    case InheritsRelationId:
    case PartitionedRelationId:
    case SequenceRelationId:
    case StatisticRelationId: return (Object){RelationRelationId, columns[0]};
    case AggregateRelationId: return (Object){ProcedureRelationId, columns[0]};
    case EnumRelationId: return (Object){TypeRelationId, columns[1]};
    case RangeRelationId: return (Object){TypeRelationId, columns[0]};
    case StatisticExtDataRelationId: return (Object){StatisticExtRelationId, columns[0]};
    case TSConfigMapRelationId: return (Object){TSConfigRelationId, columns[0]};
    case DescriptionRelationId:
    case InitPrivsRelationId:
    case SecLabelRelationId: return (Object){columns[1], columns[0]};
    case DependRelationId: return (Object){columns[0], columns[1]};
    case SharedDependRelationId: return (Object){columns[1], columns[0] == MyDatabaseId ? columns[2] : InvalidOid};
    default: return (Object){catalog, columns[0]};
    }
}

/* Other dead rows may be those of an earlier object with the same OID. */
static HeapTuple next_live_or_just_deleted(SysScanDesc scan) {
    for (HeapTuple row; (row = systable_getnext(scan));) {
        if (table_tuple_satisfies_snapshot(scan->heap_rel, scan->slot, SnapshotSelf)) return row;
        if (TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetUpdateXid(row->t_data))) return row;
    }
    return NULL;
}

static bool names_container(Form_pg_depend dependency) {
    if (dependency->deptype == DEPENDENCY_AUTO || dependency->deptype == DEPENDENCY_INTERNAL) return true;
    return dependency->refclassid == NamespaceRelationId;
}

static bool has_temporary_container(HTAB *answers, Object object) {
    ScanKeyData keys[2];
    ScanKeyInit(&keys[0], Anum_pg_depend_classid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object.catalog));
    ScanKeyInit(&keys[1], Anum_pg_depend_objid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object.oid));
    Relation dependencies = table_open(DependRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(dependencies, DependDependerIndexId, true, SnapshotAny, lengthof(keys), keys);
    bool is_found = false;
    for (HeapTuple row; !is_found && (row = next_live_or_just_deleted(scan));) {
        Form_pg_depend dependency = (Form_pg_depend)GETSTRUCT(row);
        if (!names_container(dependency)) continue;
        is_found = is_temporary(answers, (Object){dependency->refclassid, dependency->refobjid});
    }
    systable_endscan(scan);
    table_close(dependencies, AccessShareLock);
    return is_found;
}

/* PostgreSQL drops such a function with the session, and no statement can change these types. */
static bool has_temporary_signature(HTAB *answers, Oid function, bool with_result) {
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_proc_oid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(function));
    Relation functions = table_open(ProcedureRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(functions, ProcedureOidIndexId, true, SnapshotAny, 1, &key);
    HeapTuple row = next_live_or_just_deleted(scan);
    Form_pg_proc form = row ? (Form_pg_proc)GETSTRUCT(row) : NULL;
    bool is_found = form && with_result && is_temporary(answers, (Object){TypeRelationId, form->prorettype});
    for (int i = 0; form && i < form->pronargs; i++) {
        is_found |= is_temporary(answers, (Object){TypeRelationId, form->proargtypes.values[i]});
    }
    systable_endscan(scan);
    table_close(functions, AccessShareLock);
    return is_found;
}

static bool is_temporary(HTAB *answers, Object object) {
    if (object.oid < FirstNormalObjectId) return false;
    if (object.catalog == NamespaceRelationId) return isAnyTempNamespace(object.oid);
    bool is_known;
    KnownObject *answer = hash_search(answers, &object, HASH_ENTER, &is_known);
    if (!is_known) {
        check_stack_depth();
        /* The search may come back here: a column of a partition key is a part of its own table. */
        answer->is_temporary = false;
        answer->is_temporary =
            has_temporary_container(answers, object) ||
            (object.catalog == ProcedureRelationId && has_temporary_signature(answers, object.oid, true));
    }
    return answer->is_temporary;
}

bool temporary_is_object(Oid catalog, Oid object) {
    HTAB *answers = temporary_answers();
    bool is_found = is_temporary(answers, (Object){catalog, object});
    hash_destroy(answers);
    return is_found;
}

bool temporary_owns_row(HTAB *answers, Relation catalog, HeapTuple row) {
    return is_temporary(answers, object_of(RelationGetRelid(catalog), row));
}

void temporary_check_own_row(HTAB *answers, Oid catalog, HeapTuple row) {
    if (catalog == InheritsRelationId &&
        !is_temporary(answers, (Object){RelationRelationId, ((Form_pg_inherits)GETSTRUCT(row))->inhparent}))
        refuse("temporary children of lasting tables", "Use LIKE in place of INHERITS.");
    Form_pg_depend dependency = (Form_pg_depend)GETSTRUCT(row);
    if (catalog != DependRelationId || dependency->refclassid != NamespaceRelationId) return;
    /* A function's arguments are a part of its name, so no other server can make one with the same. */
    if (dependency->classid == ProcedureRelationId && has_temporary_signature(answers, dependency->objid, false))
        return;
    if (!isAnyTempNamespace(dependency->refobjid))
        refuse("dependents of temporary objects in lasting schemas", "Create it in pg_temp.");
}

void temporary_check_dependency(HTAB *answers, HeapTuple row) {
    Form_pg_depend dependency = (Form_pg_depend)GETSTRUCT(row);
    if (!is_temporary(answers, (Object){dependency->refclassid, dependency->refobjid})) return;
    char *lasting = getObjectDescriptionOids(dependency->classid, dependency->objid);
    char *temporary = getObjectDescriptionOids(dependency->refclassid, dependency->refobjid);
    refuse("lasting objects that depend on temporary ones",
           psprintf("Make both %s and %s temporary, or neither.", lasting, temporary));
}
