/* Masks the literals in a statement's text.
 *
 * The tokens are those of PostgreSQL's scan.l. Where a token's end is in doubt, it takes the rest of the text.
 */

#include "masking.h"

#include <stdbool.h>
#include <string.h>
#include <strings.h>

static bool is_digit(char c) { return c >= '0' && c <= '9'; }

static bool is_letter(char c) { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' || (c & 0x80); }

static char *after_word(char *at, char also) {
    while (is_letter(*at) || is_digit(*at) || *at == also) at++;
    return at;
}

static char *after_next(char *at, const char *closing, size_t length) {
    while (*at && (*at != *closing || strncmp(at, closing, length) != 0)) at++;
    return *at ? at + length : at;
}

/* Whether a backslash escapes a quote depends on the string's prefix, and on a setting. */
static char *after_string(char *at) {
    while (*at == '\'') {
        at = after_next(at + 1, "'", 1);
        if (*at && at[-2] == '\\') return at + strlen(at);
    }
    return at;
}

static char *after_comment(char *at) {
    int depth = 0;
    do {
        int step = (at[0] == '/' && at[1] == '*') - (at[0] == '*' && at[1] == '/');
        depth += step;
        at += step ? 2 : 1;
    } while (*at && depth > 0);
    return at;
}

/* Returns the end of a token, and sets the character that masks it, or 0 if it stays. */
static char *after_token(char *at, char *mask) {
    *mask = ' ';
    if (at[0] == '-' && at[1] == '-') return at + strcspn(at, "\n\r");
    if (at[0] == '/' && at[1] == '*') return after_comment(at);
    *mask = '?';
    if (*at == '\'') return after_string(at);
    if (is_digit(*at)) return after_word(at, '.');
    if (*at == '$' && !is_digit(at[1])) {
        char *body = after_next(at + 1, "$", 1);
        return after_next(body, at, body - at);
    }
    *mask = 0;
    if (*at == '"') return after_next(at + 1, "\"", 1);
    if (*at == '$') return after_word(at + 1, '_');
    return is_letter(*at) ? after_word(at, '$') : at + 1;
}

/* How far a statement has come towards the value of a setting, which may be written as a name: SET app.token = abc. */
typedef enum { AT_START, IN_DEFINITION, AFTER_SET, IN_VALUE, ELSEWHERE } Place;

static bool is_word(const char *at, const char *end, const char *word) {
    return (size_t)(end - at) == strlen(word) && strncasecmp(at, word, end - at) == 0;
}

/* The SET of an UPDATE assigns columns, whose names stay. */
static Place after(Place place, const char *at, const char *end) {
    if (*at == ';') return AT_START;
    if (place <= IN_DEFINITION && is_word(at, end, "set")) return AFTER_SET;
    if (place == AFTER_SET && (*at == '=' || is_word(at, end, "to"))) return IN_VALUE;
    if (place != AT_START || !is_letter(*at)) return place;
    return is_word(at, end, "alter") || is_word(at, end, "create") ? IN_DEFINITION : ELSEWHERE;
}

void mask_literals(char *text) {
    char *kept = text;
    Place place = AT_START;
    while (*text) {
        char mask;
        char *end = after_token(text, &mask);
        if (place == IN_VALUE && (*text == '"' || is_letter(*text))) mask = '?';
        place = after(place, text, end);
        if (mask) *kept++ = mask;
        else kept = (char *)memmove(kept, text, end - text) + (end - text);
        text = end;
    }
    *kept = '\0';
}
