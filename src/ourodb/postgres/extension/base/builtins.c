/* This is outside PostgreSQL's interfaces: the postmaster changes its table of built-in functions, and the backends
 * inherit it. So the server doesn't start unless each entry is exactly what the headers promised.
 */

#include "builtins.h"

#include <sys/mman.h>
#include <unistd.h>

#include "errors.h"

#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/fmgrtab.h"
#include "utils/guc.h"

#if PG_MAJORVERSION_NUM != 18 || defined(EXEC_BACKEND)
#error "OuroDB's extension needs the headers of PostgreSQL 18"
#endif

static void protect(void *address, int access) {
    size_t page_bytes = sysconf(_SC_PAGESIZE);
    if (mprotect((void *)TYPEALIGN_DOWN(page_bytes, address), page_bytes, access) == 0) return;
    refuse_server(psprintf("its table of built-in functions can't be changed (%m)"));
}

void builtin_replace(Oid function, PGFunction original, PGFunction replacement) {
    uint16 index = function <= fmgr_last_builtin_oid ? fmgr_builtin_oid_index[function] : InvalidOidBuiltinMapping;
    if (index >= fmgr_nbuiltins || fmgr_builtins[index].foid != function || fmgr_builtins[index].func != original) {
        refuse_server(psprintf("its built-in function %u differs", function));
    }
    void *entry = (void *)&fmgr_builtins[index].func;
    protect(entry, PROT_READ | PROT_WRITE);
    *(volatile PGFunction *)entry = replacement;
    protect(entry, PROT_READ);
}

void builtins_init(void) {
    /* PostgreSQL has compared the major version when it loaded the library. */
    if (atoi(GetConfigOption("block_size", false, false)) != BLCKSZ) refuse_server("its block size differs");
}
