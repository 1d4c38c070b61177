/* Carries out GRANT, REVOKE, ALTER LARGE OBJECT, DROP OWNED, REASSIGN OWNED and DROP ROLE for stored large objects.
 *
 * PostgreSQL would change an object's row in the heap, and finds a role's objects in pg_shdepend. Every server would have
 * to copy those rows, one or more for each object. So the store has an entry under each role of an object instead.
 * PostgreSQL still runs as much of each statement as it can, which checks the statement and fires its event triggers.
 */

#include "object_rights.h"

#include "../format/rows.h"
#include "../transaction/as_of.h"
#include "../transaction/transaction.h"
#include "migration.h"
#include "object_rows.h"

#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/event_trigger.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"

/* PostgreSQL's error names as many objects. */
enum { REPORTED_OBJECTS_MAX = 100 };

typedef struct {
    bool is_grant;
    bool has_option;
    bool is_for_all; /* ALL PRIVILEGES takes what the grantor has, without a warning. */
    AclMode privileges;
    List *grantees;
    DropBehavior behavior;
} Grant;

static void warn_of_rest(const Grant *grant, AclMode allowed, const char *name) {
    if (allowed != ACL_NO_RIGHTS && (grant->is_for_all || allowed == grant->privileges)) return;
    ereport(WARNING,
            errcode(grant->is_grant ? ERRCODE_WARNING_PRIVILEGE_NOT_GRANTED : ERRCODE_WARNING_PRIVILEGE_NOT_REVOKED),
            errmsg("%s privileges %s for \"%s\"", allowed == ACL_NO_RIGHTS ? "no" : "not all",
                   grant->is_grant ? "were granted" : "could be revoked", name));
}

static void apply_grant(const Grant *grant, LargeObject object) {
    LargeObject changed = {object.oid, object.owner,
                           object.acl ? object.acl : acldefault(OBJECT_LARGEOBJECT, object.owner)};
    AclItem item;
    AclMode options, any = ACL_ALL_RIGHTS_LARGEOBJECT | ACL_GRANT_OPTION_FOR(ACL_ALL_RIGHTS_LARGEOBJECT);
    select_best_grantor(GetUserId(), grant->privileges, changed.acl, object.owner, &item.ai_grantor, &options);
    char *name = psprintf("large object %u", object.oid);
    if (options == ACL_NO_RIGHTS && !aclmask(changed.acl, item.ai_grantor, object.owner, any, ACLMASK_ANY))
        aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_LARGEOBJECT, name);
    AclMode allowed = grant->privileges & ACL_OPTION_TO_PRIVS(options);
    warn_of_rest(grant, allowed, name);
    /* A plain GRANT leaves the option out, and REVOKE GRANT OPTION FOR leaves the privilege. */
    ACLITEM_SET_PRIVS_GOPTIONS(item, !grant->is_grant && grant->has_option ? ACL_NO_RIGHTS : allowed,
                               grant->is_grant && !grant->has_option ? ACL_NO_RIGHTS : allowed);
    foreach_oid(grantee, grant->grantees) {
        if (grantee == ACL_ID_PUBLIC && grant->is_grant && grant->has_option)
            ereport(ERROR, errcode(ERRCODE_INVALID_GRANT_OPERATION),
                    errmsg("grant options can only be granted to roles"));
        item.ai_grantee = grantee;
        changed.acl = aclupdate(changed.acl, &item, grant->is_grant ? ACL_MODECHG_ADD : ACL_MODECHG_DEL, object.owner,
                                grant->behavior);
    }
    object_replace(object, changed);
}

/* PostgreSQL has checked the statement, so each privilege is one of the two. */
static void run_grant(const GrantStmt *statement, List *objects) {
    Grant grant = {statement->is_grant, statement->grant_option, .is_for_all = !statement->privileges,
                   .behavior = statement->behavior};
    if (grant.is_for_all) grant.privileges = ACL_ALL_RIGHTS_LARGEOBJECT;
    foreach_node(AccessPriv, privilege, statement->privileges)
        grant.privileges |= strcmp(privilege->priv_name, "select") == 0 ? ACL_SELECT : ACL_UPDATE;
    foreach_node(RoleSpec, role, statement->grantees) {
        Oid grantee = role->roletype == ROLESPEC_PUBLIC ? ACL_ID_PUBLIC : get_rolespec_oid(role, false);
        grant.grantees = lappend_oid(grant.grantees, grantee);
    }
    foreach_oid(oid, objects) apply_grant(&grant, object_lock(oid, LockTupleNoKeyExclusive));
}

static void change_owner(LargeObject object, Oid owner) {
    if (object.owner == owner) return;
    if (!has_privs_of_role(GetUserId(), object.owner))
        aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_LARGEOBJECT, psprintf("%u", object.oid));
    check_can_set_role(GetUserId(), owner);
    Acl *acl = object.acl ? aclnewowner(object.acl, object.owner, owner) : NULL;
    object_replace(object, (LargeObject){object.oid, owner, acl});
}

void object_rights_give(Oid oid, Oid owner) { change_owner(object_lock(oid, LockTupleNoKeyExclusive), owner); }

/* A dump has this statement for each object, and PostgreSQL's own would lock each on all servers. So nothing of it runs,
 * and the event triggers fire here.
 */
static void run_alter_owner(AlterOwnerStmt *statement) {
    bool has_triggers = EventTriggerBeginCompleteQuery();
    PG_TRY();
    {
        EventTriggerDDLCommandStart((Node *)statement);
        Oid owner = get_rolespec_oid(statement->newowner, false), oid = oidparse(statement->object);
        object_rights_give(oid, owner);
        CommandCounterIncrement();
        EventTriggerCollectSimpleCommand((ObjectAddress){LargeObjectRelationId, oid, 0}, InvalidObjectAddress,
                                         (Node *)statement);
        EventTriggerDDLCommandEnd((Node *)statement);
    }
    PG_FINALLY();
    {
        if (has_triggers) EventTriggerEndCompleteQuery();
    }
    PG_END_TRY();
}

static Span entries_of(Oid database, Oid role) {
    return span_under(object_key_in(database, SharedDependRelationId, role));
}

static void reassign_entry(Pair entry, void *successor) {
    if (*entry.value.data != SHARED_DEPENDENCY_OWNER) return;
    LargeObject object = object_try_lock(object_key_second(entry.key), LockTupleNoKeyExclusive);
    if (object.owner == object_key_first(entry.key)) change_owner(object, *(Oid *)successor);
}

void object_rights_reassign(Oid role, Oid successor) {
    object_visit_pairs(entries_of(MyDatabaseId, role), reassign_entry, &successor);
}

static void drop_entry(Pair entry, void *context) {
    Oid role = object_key_first(entry.key), oid = object_key_second(entry.key);
    bool was_owner = *entry.value.data == SHARED_DEPENDENCY_OWNER;
    LargeObject object = object_try_lock(oid, was_owner ? LockTupleExclusive : LockTupleNoKeyExclusive);
    Grant revoke = {.is_for_all = true, ACL_ALL_RIGHTS_LARGEOBJECT, list_make1_oid(role), DROP_CASCADE};
    if (object.owner == role) {
        object = object_lock(oid, LockTupleExclusive);
        EventTriggerSQLDropAddObject(&(ObjectAddress){LargeObjectRelationId, oid, 0}, true, false);
        object_drop(object);
    } else if (object.acl) {
        apply_grant(&revoke, object);
    }
}

void object_rights_drop(Oid role) { object_visit_pairs(entries_of(MyDatabaseId, role), drop_entry, NULL); }

/* PostgreSQL has already fired the triggers on sql_drop for the roles' other objects, so they fire again for these. */
static void run_drop_owned(DropOwnedStmt *statement) {
    bool has_triggers = EventTriggerBeginCompleteQuery();
    PG_TRY();
    {
        foreach_node(RoleSpec, role, statement->roles) object_rights_drop(get_rolespec_oid(role, false));
        EventTriggerSQLDrop((Node *)statement);
    }
    PG_FINALLY();
    {
        if (has_triggers) EventTriggerEndCompleteQuery();
    }
    PG_END_TRY();
}

/* Returns the first pairs of a span, up to a count. */
static List *first_pairs(Span span, int count_max) {
    List *found = NIL;
    while (!span_is_empty(span) && list_length(found) < count_max) {
        CHECK_FOR_INTERRUPTS();
        Pair *pairs;
        int count = transaction_scan(view_newest(), &span, false, count_max, &pairs);
        for (int i = 0; i < count && list_length(found) < count_max; i++) found = lappend(found, &pairs[i]);
    }
    return found;
}

List *object_rights_roles(void) {
    List *roles = NIL;
    Span rest = span_under(space_of(MyDatabaseId, SharedDependRelationId));
    for (List *next; (next = first_pairs(rest, 1)); rest.first = entries_of(MyDatabaseId, llast_oid(roles)).end)
        roles = lappend_oid(roles, object_key_first(((Pair *)linitial(next))->key));
    return roles;
}

static void note_ownership(Pair entry, void *is_owner) {
    *(bool *)is_owner |= *entry.value.data == SHARED_DEPENDENCY_OWNER;
}

bool object_rights_is_owner(Oid role) {
    bool is_owner = false;
    object_visit_pairs(entries_of(MyDatabaseId, role), note_ownership, &is_owner);
    return is_owner;
}

/* Adds a line for each object of this database, and one for those of another, as PostgreSQL does. */
static void describe_entries(StringInfo detail, Oid role, Form_pg_database database) {
    List *entries = first_pairs(entries_of(database->oid, role), REPORTED_OBJECTS_MAX + 1);
    int count = Min(list_length(entries), REPORTED_OBJECTS_MAX);
    bool has_more = list_length(entries) > count;
    if (database->oid != MyDatabaseId && entries) {
        appendStringInfo(detail, "\n%s%d object%s in database %s", has_more ? "over " : "", count, count > 1 ? "s" : "",
                         NameStr(database->datname));
        return;
    }
    foreach_ptr(Pair, entry, list_truncate(entries, count)) {
        const char *kind = *entry->value.data == SHARED_DEPENDENCY_OWNER ? "owner of" : "privileges for";
        appendStringInfo(detail, "\n%s large object %u", kind, object_key_second(entry->key));
    }
    if (has_more) appendStringInfoString(detail, "\nand other large objects");
}

/* PostgreSQL has locked the role, so all transactions that have added entries under it have ended. */
static void require_no_entries(Oid role, const char *name) {
    StringInfo detail = makeStringInfo();
    Relation databases = table_open(DatabaseRelationId, AccessShareLock);
    TableScanDesc scan = table_beginscan_catalog(databases, 0, NULL);
    for (HeapTuple row; (row = heap_getnext(scan, ForwardScanDirection));)
        describe_entries(detail, role, (Form_pg_database)GETSTRUCT(row));
    table_endscan(scan);
    table_close(databases, AccessShareLock);
    if (detail->len > 0)
        ereport(ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
                errmsg("role \"%s\" cannot be dropped because some objects depend on it", name),
                errdetail_internal("%s", detail->data + 1));
}

static RightsWork begin_drop_role(DropRoleStmt *statement) {
    RightsWork work = {.statement = (Node *)statement};
    foreach_node(RoleSpec, role, statement->roles) {
        Oid oid = role->roletype == ROLESPEC_CSTRING ? get_role_oid(role->rolename, true) : InvalidOid;
        if (!OidIsValid(oid)) continue;
        work.oids = lappend_oid(work.oids, oid);
        work.names = lappend(work.names, role->rolename);
    }
    return work;
}

/* PostgreSQL gets the same statement for all objects in no schema, so it checks everything and changes nothing. */
static RightsWork begin_grant(Node **statement) {
    RightsWork work = {.statement = *statement};
    foreach_ptr(Node, object, ((GrantStmt *)*statement)->objects) {
        Oid oid = oidparse(object);
        if (!LargeObjectExists(oid)) object_report_missing(oid);
        work.oids = lappend_oid(work.oids, oid);
    }
    GrantStmt *empty = copyObject((GrantStmt *)*statement);
    empty->targtype = ACL_TARGET_ALL_IN_SCHEMA;
    empty->objects = NIL;
    *statement = (Node *)empty;
    return work;
}

static bool may_write_objects(Node *statement) {
    switch (nodeTag(statement)) {
    case T_GrantStmt: return ((GrantStmt *)statement)->objtype == OBJECT_LARGEOBJECT;
    case T_AlterOwnerStmt: return ((AlterOwnerStmt *)statement)->objectType == OBJECT_LARGEOBJECT;
    case T_CommentStmt: return ((CommentStmt *)statement)->objtype == OBJECT_LARGEOBJECT;
    case T_SecLabelStmt: return ((SecLabelStmt *)statement)->objtype == OBJECT_LARGEOBJECT;
    /* Scripts run these in every database. A marker would make template1 count as changed (templates.c). */
    case T_DropOwnedStmt:
    case T_ReassignOwnedStmt: return objects_may_exist();
    default: return false;
    }
}

/* A comment or a label lies in the catalog. Its writer locks the object, so that a deletion waits, and finds it. */
static void lock_to_describe(Node *object) { object_lock(oidparse(object), LockTupleNoKeyExclusive); }

RightsWork object_rights_begin(Node **statement) {
    Node *given = *statement;
    if (IsA(given, DropRoleStmt)) return begin_drop_role((DropRoleStmt *)given);
    if (!may_write_objects(given) || is_as_of || XactReadOnly || IsInParallelMode()) return (RightsWork){0};
    objects_begin_write();
    switch (nodeTag(given)) {
    case T_GrantStmt: return begin_grant(statement);
    case T_AlterOwnerStmt:
        run_alter_owner((AlterOwnerStmt *)given);
        *statement = NULL;
        break;
    case T_CommentStmt: lock_to_describe(((CommentStmt *)given)->object); break;
    case T_SecLabelStmt: lock_to_describe(((SecLabelStmt *)given)->object); break;
    default: migration_await_cleanup(); return (RightsWork){.statement = given};
    }
    return (RightsWork){0};
}

void object_rights_finish(RightsWork work) {
    if (!work.statement) return;
    if (IsA(work.statement, GrantStmt)) {
        run_grant((GrantStmt *)work.statement, work.oids);
    } else if (IsA(work.statement, DropRoleStmt)) {
        foreach_oid(role, work.oids) require_no_entries(role, list_nth(work.names, foreach_current_index(role)));
    } else if (IsA(work.statement, DropOwnedStmt)) {
        run_drop_owned((DropOwnedStmt *)work.statement);
    } else {
        ReassignOwnedStmt *reassign = castNode(ReassignOwnedStmt, work.statement);
        foreach_node(RoleSpec, role, reassign->roles)
            object_rights_reassign(get_rolespec_oid(role, false), get_rolespec_oid(reassign->newrole, false));
    }
    CommandCounterIncrement();
}
