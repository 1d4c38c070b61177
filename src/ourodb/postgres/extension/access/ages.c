/* Replaces age(xid) and mxid_age().
 *
 * Stored rows never need freezing, so their tables have the invalid id in relfrozenxid and relminmxid; any other would
 * hold PostgreSQL's horizon back. But PostgreSQL gives the invalid id the greatest age.
 *
 * A global id is far from the local counter, so its age counts the global ids after it.
 */

#include "ages.h"

#include "../base/builtins.h"
#include "../transaction/global_xids.h"

#include "access/sysattr.h"
#include "access/transam.h"
#include "nodes/primnodes.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"

/* A constant and a row's xmax don't stem from pg_class, and keep PostgreSQL's answer. */
static bool needs_no_freezing(PG_FUNCTION_ARGS) {
    Node *call = fcinfo->flinfo->fn_expr;
    if (TransactionIdIsValid(PG_GETARG_TRANSACTIONID(0)) || !call || !IsA(call, FuncExpr)) return false;
    Node *argument = linitial(((FuncExpr *)call)->args);
    return IsA(argument, Var) ? ((Var *)argument)->varattnosyn >= 0 : !IsA(argument, Const);
}

static bool takes_xmin(PG_FUNCTION_ARGS) {
    Node *call = fcinfo->flinfo->fn_expr;
    Var *column = call && IsA(call, FuncExpr) ? linitial(((FuncExpr *)call)->args) : NULL;
    return column && IsA(column, Var) && column->varattnosyn == MinTransactionIdAttributeNumber;
}

static Datum age(PG_FUNCTION_ARGS) {
    if (needs_no_freezing(fcinfo)) return Int32GetDatum(0);
    return Int32GetDatum(global_xid_age(PG_GETARG_TRANSACTIONID(0), takes_xmin(fcinfo)));
}

static Datum multixact_age(PG_FUNCTION_ARGS) { return needs_no_freezing(fcinfo) ? Int32GetDatum(0) : mxid_age(fcinfo); }

void ages_init(void) {
    builtin_replace(F_AGE_XID, age);
    builtin_replace(F_MXID_AGE, multixact_age);
}
