/* Replaces built-in functions.
 *
 * This is outside PostgreSQL's interfaces: the postmaster changes its table of built-in functions, and the backends
 * inherit it. So the server doesn't start unless each entry is exactly what the headers promised.
 */

#include "builtins.h"

#include <sys/mman.h>
#include <unistd.h>

#include "errors.h"
#include "internals.h"

#include "access/heaptoast.h"
#include "access/tableam.h"
#include "miscadmin.h"
#include "utils/fmgrtab.h"

static void protect(void *address, int access) {
    size_t page_bytes = sysconf(_SC_PAGESIZE);
    if (mprotect((void *)TYPEALIGN_DOWN(page_bytes, address), page_bytes, access) == 0) return;
    refuse_server(psprintf("its table of built-in functions can't be changed (%m)"));
}

void builtin_replace_entry(const void *entry, pg_funcptr_t replacement) {
    Assert(process_shared_preload_libraries_in_progress);
    protect((void *)entry, PROT_READ | PROT_WRITE);
    /* The entry is declared const, and a compiler that knows this may drop the write. So it must forget where it points. */
    const void *volatile place = entry;
    *(volatile pg_funcptr_t *)place = replacement;
    protect((void *)entry, PROT_READ);
}

void builtin_replace(Oid function, PGFunction replacement) {
    if (!internals_original(function)) elog(FATAL, "internals.c does not list the function %u", function);
    void *entry = (void *)&fmgr_builtins[fmgr_builtin_oid_index[function]].func;
    builtin_replace_entry(entry, (pg_funcptr_t)replacement);
}

void builtin_replace_slice_reader(SliceReader replacement) {
    void *entry = (void *)&GetHeapamTableAmRoutine()->relation_fetch_toast_slice;
    if (*(SliceReader *)entry != heap_fetch_toast_slice) refuse_server("its heap reads long values in an unknown way");
    builtin_replace_entry(entry, (pg_funcptr_t)replacement);
}

SystemColumnReader builtin_replace_system_columns(const TupleTableSlotOps *kind, SystemColumnReader replacement) {
    void *entry = (void *)&kind->getsysattr;
    SystemColumnReader original = *(volatile SystemColumnReader *)entry;
    builtin_replace_entry(entry, (pg_funcptr_t)replacement);
    return original;
}
