/* An extension that writes large objects by PostgreSQL's functions in C. */

#include "postgres.h"

#include "fmgr.h"
#include "libpq/be-fsstubs.h"
#include "libpq/libpq-fs.h"
#include "storage/large_object.h"
#include "utils/builtins.h"

PG_MODULE_MAGIC;

/* Opens an object in a mode, appends a text to it twice, and cuts off its last byte. */
PG_FUNCTION_INFO_V1(append);
Datum append(PG_FUNCTION_ARGS) {
    char *added = text_to_cstring(PG_GETARG_TEXT_PP(1));
    LargeObjectDesc *opened = inv_open(PG_GETARG_OID(0), PG_GETARG_INT32(2), CurrentMemoryContext);
    PG_TRY();
    {
        inv_seek(opened, 0, SEEK_END);
        for (int i = 0; i < 2; i++) inv_write(opened, added, strlen(added));
        inv_truncate(opened, inv_tell(opened) - 1);
    }
    PG_FINALLY();
    {
        /* PostgreSQL does this at the transaction's end only after one of its own SQL functions. */
        close_lo_relation(true);
    }
    PG_END_TRY();
    inv_close(opened);
    PG_RETURN_DATUM(PG_GETARG_DATUM(0));
}

PG_FUNCTION_INFO_V1(make);
Datum make(PG_FUNCTION_ARGS) { PG_RETURN_OID(inv_create(PG_GETARG_OID(0))); }

PG_FUNCTION_INFO_V1(discard);
Datum discard(PG_FUNCTION_ARGS) { PG_RETURN_INT32(inv_drop(PG_GETARG_OID(0))); }

PG_FUNCTION_INFO_V1(make_by_descriptor);
Datum make_by_descriptor(PG_FUNCTION_ARGS) {
    Datum oid = DirectFunctionCall1(be_lo_create, PG_GETARG_DATUM(0));
    Datum descriptor = DirectFunctionCall2(be_lo_open, oid, Int32GetDatum(INV_WRITE));
    DirectFunctionCall2(be_lowrite, descriptor, PG_GETARG_DATUM(1));
    lo_write(DatumGetInt32(descriptor), "end", 3);
    DirectFunctionCall1(be_lo_close, descriptor);
    DirectFunctionCall3(be_lo_put, oid, Int64GetDatum(1), PG_GETARG_DATUM(1));
    return oid;
}
