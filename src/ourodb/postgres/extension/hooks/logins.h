/* Who may log in: the rules in the settings ourodb.hba and ourodb.ident, within what the node's options demand. */

#pragma once

#include "postgres.h"

void logins_init(void);
