/* Replaces imports of other extensions' libraries, before their first function runs.
 *
 * C code calls PostgreSQL's functions by their symbols, past the table in which builtins.c replaces them. So autoinc
 * would count on this server alone, and only this server's listeners would hear tcn.
 */

#include "library_imports.h"

#include "../base/imports.h"
#include "../catalog/sequences.h"
#include "../large_objects/object_functions.h"

#include "catalog/pg_proc.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

typedef struct {
    char *name;
    bool uses_libpq;
} Library;

typedef struct {
    const char *name;
    pg_funcptr_t replacement;
} Import;

enum { IMPORTS_MAX = 32 };

static Import imports[IMPORTS_MAX];
static int import_count;
static List *prepared;

void library_imports_add(const char *name, pg_funcptr_t replacement) {
    if (import_count == IMPORTS_MAX) elog(FATAL, "too many imports of libraries are replaced");
    imports[import_count++] = (Import){name, replacement};
}

void library_imports_init(void) {
    library_imports_add("nextval", (pg_funcptr_t)sequence_nextval_by_name);
    library_imports_add("nextval_oid", (pg_funcptr_t)sequence_nextval);
    library_imports_add("nextval_internal", (pg_funcptr_t)sequence_next);
    library_imports_add("setval_oid", (pg_funcptr_t)sequence_setval);
    library_imports_add("setval3_oid", (pg_funcptr_t)sequence_setval);
    object_functions_list_imports(library_imports_add);
}

static Library *load(const char *name, HeapTuple function) {
    char *symbol = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, Anum_pg_proc_prosrc));
    void *handle;
    void *code = load_external_function(name, symbol, true, &handle);
    for (int i = 0; i < import_count; i++) import_replace_in_library(code, imports[i].name, imports[i].replacement);
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    Library *library = palloc_object(Library);
    *library = (Library){pstrdup(name), lookup_external_function(handle, "PQgetResult") != NULL};
    prepared = lappend(prepared, library);
    MemoryContextSwitchTo(caller);
    return library;
}

static Library *library_of(HeapTuple function) {
    char *name = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, Anum_pg_proc_probin));
    Library *found = NULL;
    foreach_ptr(Library, library, prepared) {
        if (strcmp(library->name, name) == 0) found = library;
    }
    if (!found) found = load(name, function);
    pfree(name);
    return found;
}

void library_prepare(HeapTuple function) { library_of(function); }

bool library_uses_libpq(HeapTuple function) { return library_of(function)->uses_libpq; }
