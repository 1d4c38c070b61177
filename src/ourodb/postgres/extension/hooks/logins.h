/* Who may log in: the rules in the settings ourodb.hba and ourodb.ident, within what the node's options demand. */

#pragma once

#include "postgres.h"

void logins_init(void);

/* Whether a setting, named in lower case, is one of these two. */
bool logins_has_setting(const char *name);
