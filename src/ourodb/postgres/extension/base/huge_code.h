#pragma once

/* Only at the server's start. It leaves the code as it is if the system refuses, or with huge_pages = off. */
void huge_code_init(void);
