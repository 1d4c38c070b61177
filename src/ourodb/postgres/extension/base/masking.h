/* Takes the values out of a statement's text, before it leaves the backend. */

#pragma once

/* Replaces each string, number and value of a setting by ?, and each comment by a blank, in place. The text may be cut
 * off anywhere. It neither allocates nor raises, so it may run after a commit, and inside an error's report.
 */
void mask_literals(char *text);
