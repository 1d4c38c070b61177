/* Holds new stored formats back until the cluster's upgrade is finished.
 *
 * The format of the stored data rises when a running server first needs it.
 */

#include "release.h"

#include "gateway.h"

/* How the JSON under FORMAT_KEY begins in the first format. */
static const char FIRST_FORMAT[] = "{\"format\": 1,";

bool has_release_5(void) {
    static bool has_it;
    if (has_it) return true;
    Pair format = {.key = FORMAT_KEY};
    gateway_get(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, &format, 1);
    char *text = pnstrdup(format.value.data ? format.value.data : "", format.value.length);
    if (strncmp(text, FIRST_FORMAT, strlen(FIRST_FORMAT)) == 0) {
        if (gateway_cluster().level < RELEASE_5) return false;
        Assert(!gateway_has_locks(CONNECTION_SIDE));
        text[strcspn(text, "1")] = '2';
        format.value.data = text;
        gateway_commit(CONNECTION_SIDE, NULL, 0, &format, 1);
    }
    return has_it = true;
}

void require_release_5(const char *feature) {
    if (!has_release_5())
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("%s needs OuroDB 0.4.0 on all nodes, and that upgrade is not finished", feature),
                errhint("`ouro upgrade` shows what it waits for."));
}

bool has_release_6(void) {
    static bool has_it;
    if (!has_it) has_it = has_release_5() && gateway_cluster().level >= RELEASE_6;
    return has_it;
}
