/* PostgreSQL's functions for slots and LSNs, on our feed. */

#pragma once

#include "slots.h"

void slot_functions_init(void);

/* Describes a slot for slot_create, and refuses options that the feed lacks. */
Slot slot_wanted(const char *name, Plugin plugin, bool is_temporary, bool has_two_phases);
