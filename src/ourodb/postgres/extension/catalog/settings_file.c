/* Writes postgresql.auto.conf, on the server that runs ALTER SYSTEM and on all others. */

#include "settings_file.h"

#include <signal.h>

#include "../base/builtins.h"
#include "../base/servers.h"
#include "../transaction/catalog_log.h"

#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"

bool setting_has_rules(const char *name) { return strcmp(name, RULES_SETTING) == 0 || strcmp(name, MAPS_SETTING) == 0; }

/* As in PostgreSQL, RESET ALL leaves the rules for logins alone. */
bool change_replaces(Change change, const char *name) {
    return change.name ? pg_strcasecmp(change.name, name) == 0 : !setting_has_rules(name);
}

static void write_line(FILE *file, const char *name, const char *value) {
    fprintf(file, "%s = '", name);
    for (; *value; value++) {
        if (strchr("\\'\n", *value)) fputc('\\', file);
        fputc(*value == '\n' ? 'n' : *value, file);
    }
    fputs("'\n", file);
}

/* It starts from this server's file, so a stored setting that the server has left out stands in no change's way. */
void settings_write_candidate(Change change) {
    ConfigVariable *first = NULL, *last = NULL;
    ParseConfigFile(PG_AUTOCONF_FILENAME, true, NULL, 0, 0, ERROR, &first, &last);
    FILE *file = AllocateFile(CANDIDATE_FILE, "w");
    if (file) {
        for (ConfigVariable *line = first; line; line = line->next) {
            if (!change_replaces(change, line->name)) write_line(file, line->name, line->value);
        }
        if (change.value) write_line(file, change.name, change.value);
    }
    if (!file || ferror(file) || FreeFile(file) != 0)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not write file \"%s\": %m", CANDIDATE_FILE));
}

void settings_take_candidate(void) {
    if (rename(CANDIDATE_FILE, PG_AUTOCONF_FILENAME) != 0)
        ereport(WARNING, errmsg("the change is stored, but only the next server will have it: %m"));
}

static Bytes with_zero(const char *text) { return text ? (Bytes){text, strlen(text) + 1} : (Bytes){"", 0}; }

void settings_tell_others(Change change) {
    catalog_log_note(NOTE_SETTING, with_zero(change.name), with_zero(change.value));
    catalog_log_require_entry();
}

static Datum reload(PG_FUNCTION_ARGS) {
    /* The catalog's log of a standby cluster has only the primary's entries, so no other server hears of this. */
    if (is_standby) return pg_reload_conf(fcinfo);
    catalog_log_note(NOTE_RELOAD, with_zero(NULL), with_zero(NULL));
    catalog_log_require_entry();
    return pg_reload_conf(fcinfo);
}

void settings_adopt(const Pair *note) {
    Bytes name = catalog_log_object(note, NOTE_SETTING);
    if (name.data) {
        settings_write_candidate(
            (Change){name.length ? name.data : NULL, note->value.length ? note->value.data : NULL});
        settings_take_candidate();
    }
    if (catalog_log_object(note, NOTE_RELOAD).data) kill(PostmasterPid, SIGHUP);
}

void settings_file_init(void) { builtin_replace(F_PG_RELOAD_CONF, reload); }
