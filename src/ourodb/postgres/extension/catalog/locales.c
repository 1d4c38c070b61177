/* Makes every server use the stored copy of a locale.
 *
 * PostgreSQL opens every locale with setlocale or newlocale, for databases, collations and settings alike. Their
 * replacements store the locale at its first use, and lead glibc to the stored files.
 *
 * LOCPATH is set only for such a call. Set for good, it would hide the machine's archive, and glibc would remember that
 * a locale was missing in our folder.
 */

#include "locales.h"

#include <locale.h>
#include <unistd.h>

#include "../base/files.h"
#include "../base/gateway.h"
#include "../base/imports.h"
#include "../base/servers.h"
#include "../format/locale_files.h"
#include "../transaction/statement.h"

#include "access/xact.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/memutils.h"

#ifdef __GLIBC__
#include <gnu/libc-version.h>
#define HAS_GLIBC true
#else
#define HAS_GLIBC false
#define gnu_get_libc_version() ""
#endif

#define FOLDER "ourodb_locales"
#define VERSION_FILE FOLDER "/.version"

enum { LOCALE_PIECE_BYTES = 128 << 10 };

/* Each takeover unpacks all locales. Beyond so many, only DDL stores more, and a query gets the machine's own. */
enum { CASUAL_LOCALES_MAX = 32 };

static Bytes bytes_of_text(const char *text) { return (Bytes){text, strlen(text)}; }

static Bytes prefix_of(const char *name) { return bytes_join(GLIBC_KEY, (Bytes){name, strlen(name) + 1}); }

/* Unpacks a stored locale. False if the store lacks it. */
static bool unpack_stored(const char *name) {
    StringInfo packed = makeStringInfo();
    Moment moment = MOMENT_NEW;
    for (Span span = span_under(prefix_of(name)); !span_is_empty(span);) {
        Pair *pieces;
        int count = gateway_scan(CONNECTION_SIDE, &moment, &span, false, SCAN_PAIRS_MAX, &pieces);
        for (int i = 0; i < count; i++) appendBinaryStringInfo(packed, pieces[i].value.data, pieces[i].value.length);
    }
    if (packed->len > 0) locale_unpack((Bytes){packed->data, packed->len}, psprintf(FOLDER "/%s", name));
    return packed->len > 0;
}

static bool is_unpacked(const char *name) {
    char path[MAXPGPATH];
    snprintf(path, sizeof path, FOLDER "/%s", name);
    return access(path, F_OK) == 0;
}

void locales_adopt(void) {
    folder_make(FOLDER);
    Moment moment = MOMENT_NEW;
    for (Span span = span_under(GLIBC_KEY); !span_is_empty(span);) {
        Pair *first;
        if (gateway_scan(CONNECTION_SIDE, &moment, &span, false, 1, &first) == 0) continue;
        Bytes name = bytes_from(first->key, GLIBC_KEY.length);
        if (name.length == 0) {
            file_write(VERSION_FILE, first->value);
            continue;
        }
        if (!is_unpacked(name.data)) unpack_stored(name.data);
        span.first = span_under(prefix_of(name.data)).end;
    }
}

/* Stores a locale. All writers lock the version's key, so the first one's files stay. */
static void store(const char *name, Bytes packed) {
    Assert(!gateway_has_locks(CONNECTION_SIDE));
    Pair *writes = palloc_array(Pair, packed.length / LOCALE_PIECE_BYTES + 2);
    writes[0].key = GLIBC_KEY;
    gateway_lock(CONNECTION_SIDE, writes, 1, LockTupleExclusive, 0);
    if (!writes[0].value.data) writes[0].value = bytes_of_text(gnu_get_libc_version());
    file_write(VERSION_FILE, writes[0].value);
    if (unpack_stored(name)) {
        gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
        return;
    }
    int count = 1;
    for (int at = 0; at < packed.length; at += LOCALE_PIECE_BYTES) {
        uint32 offset = pg_hton32(at);
        Bytes key = bytes_join(prefix_of(name), (Bytes){(char *)&offset, sizeof offset});
        writes[count++] = (Pair){key, {packed.data + at, Min(LOCALE_PIECE_BYTES, packed.length - at)}};
    }
    gateway_commit(CONNECTION_SIDE, NULL, 0, writes, count);
    locale_unpack(packed, psprintf(FOLDER "/%s", name));
}

/* A standby cluster stores nothing, and may be the first to use a locale. Its primary may later store its own copy, and
 * build indexes in that order. So this machine's copy will do only if it is of the same glibc.
 */
static void unpack_unstored(const char *name, Bytes packed) {
    Bytes version = file_read(VERSION_FILE);
    if (version.data && strcmp(version.data, gnu_get_libc_version()) != 0)
        ereport(ERROR, errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
                errmsg("the primary has not stored the locale \"%s\", and this standby has another glibc", name),
                errhint("Use the locale once on the primary."));
    locale_unpack(packed, psprintf(FOLDER "/%s", name));
}

static int count_unpacked(void) {
    int count = 0;
    DIR *folder = AllocateDir(FOLDER);
    for (struct dirent *entry; (entry = ReadDir(folder, FOLDER));) count += entry->d_name[0] != '.';
    FreeDir(folder);
    return count;
}

/* Whether a locale can be stored now: not during a login, nor while the side connection holds locks. */
static bool can_store(void) {
    return IsUnderPostmaster && IsNormalProcessingMode() && IsTransactionState() && gateway_is_configured() &&
           !gateway_has_locks(CONNECTION_SIDE);
}

bool locale_hold(const char *name) {
    char normal[NAMEDATALEN];
    if (!HAS_GLIBC || !locale_normalize(name, normal)) return false;
    if (is_unpacked(normal)) return true;
    if (!can_store()) return false;
    MemoryContext memory = AllocSetContextCreate(CurTransactionContext, "OuroDB locale", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    bool is_held = is_standby && unpack_stored(normal);
    Bytes packed = is_held ? NO_BYTES : locale_pack(name);
    if (packed.data) (is_standby ? unpack_unstored : store)(normal, packed);
    MemoryContextSwitchTo(caller);
    MemoryContextDelete(memory);
    return is_held || packed.data != NULL;
}

/* Whether the folder has the locale, perhaps from now on. */
static bool provide(const char *name, char normal[NAMEDATALEN], bool may_store) {
    if (!locale_normalize(name, normal)) return false;
    if (is_unpacked(normal)) return true;
    if (!may_store || !can_store()) return false;
    return (statement_is(T_DefineStmt) || count_unpacked() < CASUAL_LOCALES_MAX) && locale_hold(name);
}

/* After it has tried a locale, PostgreSQL returns to that of the database, and expects no error there. */
static char *set_locale(int category, const char *name) {
    char normal[NAMEDATALEN];
    if (!provide(name, normal, category != LC_COLLATE && category != LC_CTYPE)) return setlocale(category, name);
    setenv("LOCPATH", FOLDER, true);
    char *result = setlocale(category, name);
    unsetenv("LOCPATH");
    return result;
}

/* Under another spelling, glibc would prefer a folder of the machine that is spelled so. */
static locale_t new_locale(int categories, const char *name, locale_t base) {
    char normal[NAMEDATALEN];
    if (!provide(name, normal, !statement_is(T_CreatedbStmt))) {
        errno = 0;
        return newlocale(categories, name, base);
    }
    setenv("LOCPATH", FOLDER, true);
    locale_t result = newlocale(categories, normal, base);
    unsetenv("LOCPATH");
    return result;
}

/* PostgreSQL takes this for the version of each collation of libc, and warns if it changes. */
static const char *stored_version(void) {
    Bytes version = file_read(VERSION_FILE);
    return version.data ? version.data : gnu_get_libc_version();
}

void locales_init(void) {
    if (!HAS_GLIBC) return;
    /* Backends inherit the files of the default locale, and need not look for them. */
    static locale_t kept pg_attribute_unused();
    kept = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
    import_replace("setlocale", (pg_funcptr_t)set_locale);
    import_replace("newlocale", (pg_funcptr_t)new_locale);
    import_replace("gnu_get_libc_version", (pg_funcptr_t)stored_version);
}
