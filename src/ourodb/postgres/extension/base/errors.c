/* Raises the refusals, whose first words clients and the node recognize. */

#include "errors.h"

void refuse(const char *what, const char *hint) {
    ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg(REFUSAL, what), errhint("%s", hint));
}

/* folder.py knows this message, and adds what to do. */
void refuse_server(const char *difference) {
    ereport(FATAL, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("incompatible library \"ourodb\": %s", difference));
}
