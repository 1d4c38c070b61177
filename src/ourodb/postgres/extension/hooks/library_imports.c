/* Replaces imports of other extensions' libraries, as the server loads them.
 *
 * C code calls PostgreSQL's functions by their symbols, past the table in which builtins.c replaces them. So autoinc
 * would count on this server alone, and only this server's listeners would hear tcn. Such a call may come from a hook,
 * a background worker or _PG_init. PostgreSQL has no hook between loading a library and running it, so dlopen is wrapped.
 */

#include "library_imports.h"

#include <dlfcn.h>

#include "../base/imports.h"
#include "../catalog/counted_sequences.h"
#include "../large_objects/object_calls.h"
#include "../large_objects/object_functions.h"
#include "../large_objects/object_scans.h"
#include "../servers/notifications.h"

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

enum { IMPORTS_MAX = 64 };

static Import imports[IMPORTS_MAX];
static int import_count;
static List *libraries;

static void add_import(const char *name, pg_funcptr_t replacement) {
    if (import_count == IMPORTS_MAX) elog(FATAL, "too many imports of libraries are replaced");
    imports[import_count++] = (Import){name, replacement};
}

/* A library that locks buffers, as pgrowlocks does, expects each tuple of heap_getnext() to lie in one. It would crash on a
 * stored row, and so keeps seeing the local heap.
 */
static bool suits(const Import *import, const void *code) {
    return strcmp(import->name, "heap_getnext") != 0 || !import_exists_in_library(code, "LockBuffer");
}

/* PostgreSQL passes RTLD_NOW, so the linker has filled all slots. It refuses a library without the magic function. */
static void *open_library(const char *path, int flags) {
    void *handle = dlopen(path, flags);
    void *code = handle ? dlsym(handle, PG_MAGIC_FUNCTION_NAME_STRING) : NULL;
    for (const Import *import = imports; code && import < imports + import_count; import++) {
        if (suits(import, code)) import_replace_in_library(code, import->name, import->replacement);
    }
    return handle;
}

void library_imports_init(void) {
    import_replace("dlopen", (pg_funcptr_t)open_library);
    add_import("nextval", (pg_funcptr_t)sequence_nextval_by_name);
    add_import("nextval_oid", (pg_funcptr_t)sequence_nextval);
    add_import("nextval_internal", (pg_funcptr_t)sequence_next);
    add_import("setval_oid", (pg_funcptr_t)sequence_setval);
    add_import("setval3_oid", (pg_funcptr_t)sequence_setval);
    add_import("Async_Notify", (pg_funcptr_t)notifications_add);
    add_import("pg_notify", (pg_funcptr_t)notifications_pg_notify);
    object_functions_list_imports(add_import);
    object_scans_list_imports(add_import);
    object_calls_list_imports(add_import);
}

static Library *load(const char *name, HeapTuple function) {
    char *symbol = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, Anum_pg_proc_prosrc));
    void *handle;
    load_external_function(name, symbol, true, &handle);
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    Library *library = palloc_object(Library);
    *library = (Library){pstrdup(name), lookup_external_function(handle, "PQgetResult") != NULL};
    libraries = lappend(libraries, library);
    MemoryContextSwitchTo(caller);
    return library;
}

static Library *library_of(HeapTuple function) {
    char *name = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, Anum_pg_proc_probin));
    Library *found = NULL;
    foreach_ptr(Library, library, libraries) {
        if (strcmp(library->name, name) == 0) found = library;
    }
    if (!found) found = load(name, function);
    pfree(name);
    return found;
}

bool library_uses_libpq(HeapTuple function) { return library_of(function)->uses_libpq; }
