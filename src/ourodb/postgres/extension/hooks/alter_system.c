/* Runs ALTER SYSTEM for the whole cluster.
 *
 * A change is tried on a second server, then stored, and only then put into postgresql.auto.conf.
 *
 * PostgreSQL's own code replaces that file at once, where any reload would find an untried value. It also refuses the
 * line breaks of ourodb.hba. stored_settings.py gives the stored settings to each new server.
 */

#include "alter_system.h"

#include <fnmatch.h>

#include "../base/errors.h"
#include "../base/gateway.h"
#include "../catalog/settings_file.h"
#include "../transaction/lock_broadcasts.h"

#include "access/xact.h"
#include "catalog/pg_parameter_acl.h"
#include "common/string.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/acl.h"
#include "utils/formatting.h"
#include "utils/guc_tables.h"
#include "utils/varlena.h"

#define PRELOADED "shared_preload_libraries"
/* Our own settings that an operator may choose, beside the rules for logins. settings.py has the same list. */
#define FREE_NAMES "ourodb.slot_timeout ourodb.max_staleness ourodb.max_lag"

/* A value must fit into one argument of a program. */
enum { SETTING_BYTES_MAX = 64 << 10 };

static char *trial_script;
static char *fixed_names;
static char *useless_names;
static char *local_names;
static char *tested_libraries;

static void define(const char *name, const char *meaning, char **value) {
    DefineCustomStringVariable(name, meaning, NULL, value, "", PGC_POSTMASTER, GUC_SUPERUSER_ONLY | GUC_NO_SHOW_ALL,
                               NULL, NULL, NULL);
}

void alter_system_init(void) {
    define("ourodb.trial", "The script that tries settings on a second server.", &trial_script);
    define("ourodb.fixed_settings", "Patterns for what the node sets itself.", &fixed_names);
    define("ourodb.useless_settings", "Patterns for what copies the local log.", &useless_names);
    define("ourodb.local_settings", "Patterns for what only a node's option may set.", &local_names);
    define("ourodb.tested_libraries", "The libraries that may be preloaded.", &tested_libraries);
}

static bool matches(const char *name, const char *patterns) {
    for (char *rest = pstrdup(patterns); rest;) {
        if (fnmatch(strsep(&rest, " "), name, 0) == 0) return true;
    }
    return false;
}

static struct config_generic *setting_named(const char *name) { return find_option(name, false, true, DEBUG5); }

static Change change_of(VariableSetStmt *set) {
    if (set->kind == VAR_RESET_ALL) return (Change){NULL, NULL};
    /* Some settings have a former name too. */
    const char *name = setting_named(set->name) ? setting_named(set->name)->name : set->name;
    return (Change){asc_tolower(name, strlen(name)), ExtractSetVariableArgs(set)};
}

static bool is_overridden(Change change) {
    struct config_generic *setting = change.value ? setting_named(change.name) : NULL;
    return setting && setting->reset_source == PGC_S_ARGV && strcmp(change.name, PRELOADED) != 0;
}

static void check_rights(Change change) {
    if (!AllowAlterSystem)
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("ALTER SYSTEM is not allowed in this environment"));
    if (superuser()) return;
    if (!change.name)
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                errmsg("permission denied to perform ALTER SYSTEM RESET ALL"));
    if (pg_parameter_aclcheck(change.name, GetUserId(), ACL_ALTER_SYSTEM) != ACLCHECK_OK)
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                errmsg("permission denied to set parameter \"%s\"", change.name));
}

static void check_name(const char *name) {
    struct config_generic *setting = setting_named(name);
    if (!setting && !strchr(name, GUC_QUALIFIER_SEPARATOR)) find_option(name, false, false, ERROR);
    int not_in_file = GUC_DISALLOW_IN_FILE | GUC_DISALLOW_IN_AUTO_FILE;
    if (setting && (setting->context == PGC_INTERNAL || setting->flags & not_in_file))
        ereport(ERROR, errcode(ERRCODE_CANT_CHANGE_RUNTIME_PARAM), errmsg("parameter \"%s\" cannot be changed", name));
}

static void check_libraries(const char *value) {
    List *libraries;
    bool are_tested = SplitDirectoriesString(pstrdup(value), ',', &libraries) && libraries;
    foreach_ptr(char, library, libraries) are_tested &= matches(library, tested_libraries);
    if (!are_tested)
        refuse(psprintf("preloading other libraries than these: %s", tested_libraries),
               "Write several as a, b without quotes. For none, use ALTER SYSTEM RESET.");
}

static void check_value(const char *name, const char *value) {
    const char *what = psprintf("ALTER SYSTEM SET %s", name);
    if (strcmp(name, PRELOADED) == 0) {
        check_libraries(value);
    } else if (!setting_has_rules(name) && !matches(name, FREE_NAMES)) {
        if (matches(name, useless_names))
            refuse(what, "PostgreSQL's write-ahead log has no rows here. For a copy elsewhere, use ouro backup.");
        if (matches(name, fixed_names))
            refuse(what, "The node sets it; see `ouro serve --help`. The rules for logins are in ourodb.hba.");
        if (matches(name, local_names)) refuse(what, "Give it to each node with --postgres-settings.");
        if (strchr(value, '\n'))
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("parameter value for ALTER SYSTEM must not contain a newline"));
    }
    if (strlen(value) > SETTING_BYTES_MAX)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("the value is longer than OuroDB's limit of %d KiB", SETTING_BYTES_MAX >> 10));
    set_config_option(name, value, PGC_POSTMASTER, PGC_S_FILE, GUC_ACTION_SET, false, ERROR, false);
}

static void add_word(StringInfo command, const char *word) {
    appendStringInfoString(command, " '");
    for (; *word; word++) {
        if (*word == '\'') appendStringInfoString(command, "'\\''");
        else appendStringInfoChar(command, *word);
    }
    appendStringInfoChar(command, '\'');
}

static const char *trial_command(Change change) {
    StringInfo command = makeStringInfo();
    appendStringInfoString(command, "CANDIDATE=" CANDIDATE_FILE " /bin/sh");
    add_word(command, trial_script);
    add_word(command, psprintf("--" PRELOADED "=%s", shared_preload_libraries_string));
    if (change.value && setting_has_rules(change.name)) add_word(command, "--ourodb.check_rules=new");
    if (is_overridden(change)) add_word(command, psprintf("--%s=%s", change.name, change.value));
    /* This server may hold all huge pages of the machine. */
    if (strcmp(GetConfigOption("huge_pages_status", false, false), "on") == 0) add_word(command, "--huge_pages=try");
    return command->data;
}

static void try_candidate(Change change) {
    FILE *output = OpenPipeStream(trial_command(change), "r");
    if (!output) ereport(ERROR, errcode(ERRCODE_SYSTEM_ERROR), errmsg("could not start a trial of the settings: %m"));
    StringInfo said = makeStringInfo();
    for (int letter; (letter = fgetc(output)) != EOF;) appendStringInfoChar(said, letter);
    int status = ClosePipeStream(output);
    CHECK_FOR_INTERRUPTS();
    pg_strip_crlf(said->data);
    if (status != 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("a trial server did not start with this change, so nothing was changed"),
                errdetail_internal("%s", said->len ? said->data : wait_result_to_str(status)));
}

/* Returns the key of a setting, whose name is in lower case. */
static Bytes key_of(const char *name) { return bytes_join(SETTINGS_PREFIX, (Bytes){name, strlen(name)}); }

static void store_one(Change change) {
    /* The store takes an empty value for a deletion. */
    const char *text = change.value ? psprintf("=%s", change.value) : NULL;
    gateway_commit(CONNECTION_SIDE, NULL, 0, &(Pair){key_of(change.name), {text, text ? strlen(text) : 0}}, 1);
}

static void delete_all(Change change) {
    Pair *deletions = palloc(0);
    int count = 0;
    Moment moment = MOMENT_NEW;
    for (Span span = span_under(key_of("")); !span_is_empty(span);) {
        Pair *stored;
        int stored_count = gateway_scan(CONNECTION_SIDE, &moment, &span, false, BATCH_KEYS_MAX, &stored);
        deletions = repalloc_array(deletions, Pair, count + stored_count);
        for (int i = 0; i < stored_count; i++) {
            Bytes name = bytes_from(stored[i].key, SETTINGS_PREFIX.length);
            if (change_replaces(change, pnstrdup(name.data, name.length)))
                deletions[count++] = (Pair){stored[i].key, NO_BYTES};
        }
    }
    if (count > 0) gateway_commit(CONNECTION_SIDE, NULL, 0, deletions, count);
}

void alter_system(AlterSystemStmt *statement, bool is_top_level) {
    PreventInTransactionBlock(is_top_level, "ALTER SYSTEM");
    Change change = change_of(statement->setstmt);
    check_rights(change);
    if (change.name) check_name(change.name);
    if (change.value) check_value(change.name, change.value);
    /* Changes take turns, so each trial has all earlier ones. */
    LockRequest turn = {.mode = ExclusiveLock, .kind = REQUEST_LOCK};
    SET_LOCKTAG_OBJECT(turn.tag, InvalidOid, ParameterAclRelationId, InvalidOid, 0);
    lock_broadcasts_take(turn);
    LockAcquire(&turn.tag, turn.mode, false, false);
    settings_write_candidate(change);
    try_candidate(change);
    if (change.name) store_one(change);
    else delete_all(change);
    settings_take_candidate();
    settings_tell_others(change);
    if (is_overridden(change))
        ereport(WARNING, errmsg("the change is stored, but this node's --postgres-settings override %s", change.name),
                errhint("Start the nodes without that setting."));
}
