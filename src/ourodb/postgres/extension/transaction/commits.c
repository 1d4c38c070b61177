/* Commits in the store, and keeps an error before PostgreSQL's own commit from passing for a rollback. */

#include "commits.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "tcop/pquery.h"

static struct {
    Moment time;
    bool exited_on_error;
    ErrorContextCallback context;
} own;

/* An error context callback for the time between the store's commit and PostgreSQL's own. An ordinary error code would
 * tell the client that the transaction was rolled back, although its rows are committed. So replace the code, and warn
 * against a retry.
 */
static void recode_error(void *argument) {
    int category = ERRCODE_TO_CATEGORY(geterrcode());
    if (category == ERRCODE_SUCCESSFUL_COMPLETION || category == ERRCODE_WARNING) return;
    errcode(ERRCODE_TRANSACTION_RESOLUTION_UNKNOWN);
    errhint("The transaction's rows are committed, but its notifications were not sent. Do not run it again.");
}

Moment commit_in_store(const Pair *fates, int fate_count, const Pair *writes, int write_count) {
    Assert(own.time == 0 && !IsSubTransaction());
    own.time = gateway_commit(CONNECTION_MAIN, fates, fate_count, writes, write_count);
    HOLD_INTERRUPTS();
    own.exited_on_error = ExitOnAnyError;
    ExitOnAnyError = true;
    own.context = (ErrorContextCallback){.previous = error_context_stack, .callback = recode_error};
    error_context_stack = &own.context;
    return own.time;
}

bool commit_end(bool is_committed) {
    bool is_in_store = own.time > 0;
    if (is_in_store && is_committed) {
        error_context_stack = own.context.previous;
        ExitOnAnyError = own.exited_on_error;
        /* The transaction has committed, so drop a pending cancel request: the client would take its error for a
         * rollback. An active portal means a COMMIT inside a procedure, which goes on running and can still be
         * cancelled.
         */
        if (!ActivePortal) QueryCancelPending = false;
        RESUME_INTERRUPTS();
    }
    own.time = 0;
    return is_in_store;
}
