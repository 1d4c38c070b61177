/* What OuroDB doesn't do is refused by name, with a hint. */

#pragma once

#include "postgres.h"

#include "nodes/nodes.h"

void refusals_init(void);

void refusals_check_statement(Node *statement);
