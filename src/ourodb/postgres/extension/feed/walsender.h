/* Answers the commands of a replication connection. */

#pragma once

/* At its login. Port, TLS, passwords and the right REPLICATION stay PostgreSQL's. */
void walsender_take_over(void);
