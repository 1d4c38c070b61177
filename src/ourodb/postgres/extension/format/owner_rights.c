/* Chooses the user and the search path with which an index's functions run.
 *
 * The functions run as the owner, unless the owner may become the caller anyway. A caller who may not become the owner
 * must not choose what their names mean. The search path then has only the table's schema, public, and those of the
 * caller's that belong to the owner or a superuser; and of these none in which the caller may create objects.
 */

#include "owner_rights.h"

#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

static bool is_trusted(Oid schema, Oid caller) {
    if (!OidIsValid(schema)) return false;
    return !object_ownercheck(NamespaceRelationId, schema, caller) &&
           object_aclcheck(NamespaceRelationId, schema, caller, ACL_CREATE) != ACLCHECK_OK;
}

static bool belongs_to(Oid schema, Oid owner) {
    Oid holder = GetSysCacheOid1(NAMESPACEOID, Anum_pg_namespace_nspowner, ObjectIdGetDatum(schema));
    return holder == owner || superuser_arg(holder);
}

static void set_search_path(Oid caller, Oid owner, Oid schema) {
    List *schemas = list_make2_oid(schema, get_namespace_oid("public", true));
    foreach_oid(named, GetSearchPathMatcher(CurrentMemoryContext)->schemas) {
        if (belongs_to(named, owner) && !isAnyTempNamespace(named)) schemas = list_append_unique_oid(schemas, named);
    }
    const char *path = "pg_catalog";
    foreach_oid(each, schemas) {
        if (is_trusted(each, caller)) path = psprintf("%s, %s", path, quote_identifier(get_namespace_name(each)));
    }
    set_config_option("search_path", psprintf("%s, pg_temp", path), PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true,
                      0, false);
}

Caller owner_enter(Oid owner, Oid schema) {
    Caller caller = {.settings_level = NewGUCNestLevel()};
    GetUserIdAndSecContext(&caller.user, &caller.restrictions);
    bool switches = !member_can_set_role(owner, caller.user);
    if (switches && !member_can_set_role(caller.user, owner)) set_search_path(caller.user, owner, schema);
    SetUserIdAndSecContext(switches ? owner : caller.user, caller.restrictions | SECURITY_RESTRICTED_OPERATION);
    return caller;
}

void owner_leave(Caller caller) {
    Assert(InSecurityRestrictedOperation());
    AtEOXact_GUC(false, caller.settings_level);
    SetUserIdAndSecContext(caller.user, caller.restrictions);
}
