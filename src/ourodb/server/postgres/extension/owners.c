/* The functions run as the owner, unless the owner may become the caller anyway. A caller who may not become the owner
 * must not choose what their names mean. The search path then has only the table's schema and public, and of these
 * none in which the caller may create objects.
 */

#include "owners.h"

#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

static bool is_trusted(Oid schema, Oid caller) {
    if (!OidIsValid(schema)) return false;
    return !object_ownercheck(NamespaceRelationId, schema, caller) &&
           object_aclcheck(NamespaceRelationId, schema, caller, ACL_CREATE) != ACLCHECK_OK;
}

static void set_search_path(Oid caller, Oid schema) {
    Oid schemas[] = {schema, get_namespace_oid("public", true)};
    const char *path = "pg_catalog";
    for (size_t i = 0; i < lengthof(schemas); i++) {
        if (is_trusted(schemas[i], caller))
            path = psprintf("%s, %s", path, quote_identifier(get_namespace_name(schemas[i])));
    }
    set_config_option("search_path", psprintf("%s, pg_temp", path), PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
                      false);
}

Caller owner_enter(Oid owner, Oid schema) {
    Caller caller = {.settings_level = NewGUCNestLevel()};
    GetUserIdAndSecContext(&caller.user, &caller.restrictions);
    bool switches = !member_can_set_role(owner, caller.user);
    if (switches && !member_can_set_role(caller.user, owner)) set_search_path(caller.user, schema);
    SetUserIdAndSecContext(switches ? owner : caller.user, caller.restrictions | SECURITY_RESTRICTED_OPERATION);
    return caller;
}

void owner_leave(Caller caller) {
    AtEOXact_GUC(false, caller.settings_level);
    SetUserIdAndSecContext(caller.user, caller.restrictions);
}
