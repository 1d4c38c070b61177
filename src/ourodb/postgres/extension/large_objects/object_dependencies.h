/* Shows queries of pg_shdepend the roles of stored large objects. */

#pragma once

void object_dependencies_init(void);
