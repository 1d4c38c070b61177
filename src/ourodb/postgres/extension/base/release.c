/* Holds new stored formats back until the cluster's upgrade is finished.
 *
 * The format of the stored data rises when a running server first needs it.
 */

#include "release.h"

#include "gateway.h"
#include "servers.h"

/* How the JSON under FORMAT_KEY begins. One digit follows. */
static const char FORMAT_START[] = "{\"format\": ";

/* Gives the data at least this format. False: that has to wait for a feature level, or for a standby's primary. */
static bool raise_format(char digit, uint64 level) {
    Pair format = {.key = FORMAT_KEY};
    gateway_get(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, &format, 1);
    char *text = pnstrdup(format.value.data ? format.value.data : "", format.value.length);
    size_t at = strlen(FORMAT_START);
    if (strncmp(text, FORMAT_START, at) != 0 || text[at] >= digit) return true;
    if (is_standby || (uint64)gateway_cluster().level < level) return false;
    Assert(!gateway_has_locks(CONNECTION_SIDE));
    text[at] = digit;
    format.value.data = text;
    gateway_commit(CONNECTION_SIDE, NULL, 0, &format, 1);
    return true;
}

static bool has_format_2(void) {
    static bool has_it;
    if (!has_it) has_it = raise_format('2', RELEASE_5);
    return has_it;
}

void require_release_5(const char *feature) {
    if (!has_format_2())
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("%s needs OuroDB 0.4.0 on all nodes, and that upgrade is not finished", feature),
                errhint("`ouro upgrade` shows what it waits for."));
}

bool cluster_can(Ability ability) { return gateway_cluster().level >= (int)ability; }

bool release_allows(Ability ability) {
    /* Data of format 2 proves this level. A level never falls, so the backend keeps the highest that it has seen. */
    static int known_level = RELEASE_5;
    if (!has_format_2()) return false;
    if (known_level < (int)ability && cluster_can(ability)) known_level = ability;
    return known_level >= (int)ability;
}

bool raise_to_format_3(void) { return raise_format('3', RELEASE_6); }

bool raise_to_format_4(void) {
    static bool has_it;
    if (!has_it) has_it = raise_format('4', RELEASE_7);
    return has_it;
}
