/* A foreign key's columns may have other types than the parents', such as integer for numeric. If no operator compares
 * the two, PostgreSQL's queries cast the child's value, so a batch has to do the same.
 *
 * A batch runs ahead of those queries. So it calls no user's function, and leaves a cast's error to the row's own query.
 */

#include "key_casts.h"

#include "access/transam.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "fmgr.h"
#include "parser/parse_coerce.h"
#include "utils/lsyscache.h"

KeyCast key_cast_of(Oid equality, Oid parent_type, Oid child_type) {
    Oid of_parent, of_child, function;
    op_input_types(equality, &of_parent, &of_child);
    if (child_type == parent_type || get_typtype(of_child) == TYPTYPE_PSEUDO) return (KeyCast){.type = child_type};
    CoercionPathType path = find_coercion_pathway(of_child, child_type, COERCION_IMPLICIT, &function);
    if (path == COERCION_PATH_RELABELTYPE) return (KeyCast){.type = of_child};
    bool is_foreseeable = path == COERCION_PATH_FUNC && function < FirstGenbkiObjectId &&
                          get_func_nargs(function) == 1 && func_volatile(function) != PROVOLATILE_VOLATILE;
    return is_foreseeable ? (KeyCast){of_child, function} : (KeyCast){.type = InvalidOid};
}

/* The built-in casts hold no resources, so their errors need no subtransaction. */
bool key_cast_apply(KeyCast cast, Datum *value) {
    if (!OidIsValid(cast.function)) return true;
    MemoryContext caller = CurrentMemoryContext;
    volatile bool has_value = true;
    PG_TRY();
    {
        *value = OidFunctionCall1(cast.function, *value);
    }
    PG_CATCH();
    {
        if (ERRCODE_TO_CATEGORY(geterrcode()) != ERRCODE_DATA_EXCEPTION) PG_RE_THROW();
        MemoryContextSwitchTo(caller);
        FlushErrorState();
        has_value = false;
    }
    PG_END_TRY();
    return has_value;
}
