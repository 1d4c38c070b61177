/* Keeps postgresql.auto.conf in step with the stored settings. */

#pragma once

#include "../base/bytes.h"

#include "utils/guc.h"

#define RULES_SETTING "ourodb.hba"
#define MAPS_SETTING "ourodb.ident"
#define CANDIDATE_FILE PG_AUTOCONF_FILENAME ".tmp"

/* A change of a setting. Without a value it is a RESET, and without a name a RESET ALL. */
typedef struct {
    const char *name;
    const char *value;
} Change;

void settings_file_init(void);

/* Whether a setting has the text of pg_hba.conf or pg_ident.conf. */
bool setting_has_rules(const char *name);

bool change_replaces(Change change, const char *name);

void settings_write_candidate(Change change);
void settings_take_candidate(void);

/* A change and a reload are notes in the catalog's log, which each applier repeats. */
void settings_tell_others(Change change);
void settings_adopt(const Pair *note);
