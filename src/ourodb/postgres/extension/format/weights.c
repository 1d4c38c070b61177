/* Takes weights from libc and ICU. Their length and the fingerprint are a stored format. */

#include "weights.h"

#include <limits.h>
#include <link.h>

#include "catalog/pg_collation.h"
#include "common/hashfn.h"
#include "mb/pg_wchar.h"
#include "utils/guc.h"
#include "utils/pg_locale.h"

enum { USUAL_SORT_KEY_FACTOR = 12, LOCALES_KEPT = 8 };

/* The byte with which libc and ICU end each level of a sort key. */
static const char LEVEL_END[] = "\1";

static const char ASCII_SAMPLE[] =
    "abcdefghijklmnopqrstuvwxyz AZ 0123456789 aa ch ll !\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~";
static const char UNICODE_SAMPLE[] = "äåæçéñöøßčıłž αω аяї אב اب कि เก あア 中文 한글 €—’ 😀";

static bool orders_by_icu;

void weights_init(void) {
    DefineCustomBoolVariable("ourodb.icu_order", "Lets new indexes store text in the order of its ICU collation.",
                             "They need a REINDEX after each change of ICU.", &orders_by_icu, true, PGC_USERSET, 0,
                             NULL, NULL, NULL);
}

bool weights_are_of_machine(Oid collation) {
    return pg_newlocale_from_collation(collation)->provider == COLLPROVIDER_ICU;
}

/* A letter's weight can depend on those after it, so the whole text is transformed. */
static char *sort_key_of(Bytes text, pg_locale_t locale) {
    Assert(!locale->collate_is_c);
    for (Size room = USUAL_SORT_KEY_FACTOR * (Size)(text.length + 1);;) {
        char *key = palloc_extended(room, MCXT_ALLOC_HUGE);
        Size length = pg_strnxfrm(key, room, text.data, text.length, locale);
        if (length < room) return key;
        pfree(key);
        room = length + 1;
    }
}

Bytes weights_of(Bytes text, Oid collation) {
    char *key = sort_key_of(text, pg_newlocale_from_collation(collation));
    Size length = strcspn(key, LEVEL_END);
    return (Bytes){key, Min(length, WEIGHT_BYTES_MAX)};
}

static char *sample_text(void) {
    return psprintf("%s%s", ASCII_SAMPLE, GetDatabaseEncoding() == PG_UTF8 ? UNICODE_SAMPLE : "");
}

/* Under some rules, such as digits behind letters, ICU's sort keys contradict its comparison. An index in their order
 * would then miss rows that a scan finds.
 */
static bool contradict_comparison(Oid collation) {
    pg_locale_t locale = pg_newlocale_from_collation(collation);
    const char *sample = sample_text();
    Bytes *characters = palloc_array(Bytes, strlen(sample)), *weights = palloc_array(Bytes, strlen(sample));
    for (int count = 0; *sample; sample += characters[count++].length) {
        Bytes added = characters[count] = (Bytes){sample, pg_encoding_mblen(GetDatabaseEncoding(), sample)};
        weights[count] = weights_of(added, collation);
        for (int i = 0; i < count; i++) {
            int order = pg_strncoll(added.data, added.length, characters[i].data, characters[i].length, locale);
            if ((int64)order * bytes_compare(weights[count], weights[i]) < 0) return true;
        }
    }
    return false;
}

bool weights_are_wanted(Oid collation) {
    return !weights_are_of_machine(collation) || (orders_by_icu && !contradict_comparison(collation));
}

static uint32 with_text(uint32 hash, const char *text) {
    return hash_combine(hash, hash_bytes((const unsigned char *)text, strcspn(text, LEVEL_END)));
}

/* The file's name has the library's whole version, which a collator's own version lacks. */
static int add_name_of_icu(struct dl_phdr_info *library, size_t size, void *hash) {
    char path[PATH_MAX];
    if (!strstr(library->dlpi_name, "/libicui18n.") || !realpath(library->dlpi_name, path)) return 0;
    *(uint32 *)hash = with_text(*(uint32 *)hash, strrchr(path, '/'));
    return 1;
}

uint32 weights_fingerprint(Oid collation) {
    /* PostgreSQL never frees a locale. */
    static struct {
        pg_locale_t locale;
        uint32 fingerprint;
    } known[LOCALES_KEPT];
    static int known_count;
    pg_locale_t locale = pg_newlocale_from_collation(collation);
    for (int i = 0; i < LOCALES_KEPT; i++) {
        if (known[i].locale == locale) return known[i].fingerprint;
    }
    char *sample = sample_text();
    uint32 hash = with_text(0, sort_key_of((Bytes){sample, strlen(sample)}, locale));
    if (weights_are_of_machine(collation)) {
        hash = with_text(hash, get_collation_actual_version(COLLPROVIDER_ICU, "und"));
        dl_iterate_phdr(add_name_of_icu, &hash);
        /* Older releases have built such indexes. They then count as of another ICU, and aren't searched. */
        if (contradict_comparison(collation)) hash = ~hash;
    }
    known_count = (known_count + 1) % LOCALES_KEPT;
    known[known_count].locale = locale;
    return known[known_count].fingerprint = hash | 1;
}
