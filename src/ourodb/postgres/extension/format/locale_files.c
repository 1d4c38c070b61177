/* Finds, packs and unpacks the files of glibc's locales.
 *
 * A locale comes from the first of these that has it: the machine's archive, the machine's folders, its sources for
 * localedef, and the archive that `ouro install-postgres` fetches. That one is of glibc 2.28, and sorts a few languages
 * otherwise than later versions do.
 */

#include "locale_files.h"

#include <fcntl.h>
#include <unistd.h>

#include "../base/files.h"

#include "common/pg_lzcompress.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/fd.h"

#define MACHINE_FOLDER "/usr/lib/locale"
#define SOURCES_LIST "/usr/share/i18n/SUPPORTED"

/* installation.py sets it to the paths where a fetched archive may be, with colons between them. */
#define ARCHIVES_VARIABLE "FETCHED_LOCALE_ARCHIVES"

#define ARCHIVE_MAGIC 0xde020109

/* A locale's files, by the numbers of glibc's categories. LC_ALL has no file. */
static const char *const FILES[] = {
    "LC_CTYPE", "LC_NUMERIC", "LC_TIME",    "LC_COLLATE",   "LC_MONETARY",    "LC_MESSAGES/SYS_LC_MESSAGES", NULL,
    "LC_PAPER", "LC_NAME",    "LC_ADDRESS", "LC_TELEPHONE", "LC_MEASUREMENT", "LC_IDENTIFICATION",
};

/* An archive has a hash table of names, each of which leads to a record. Offsets count from the file's start. */
typedef struct {
    uint32 magic, serial;
    uint32 names_offset, names_used, names_count;
} ArchiveHead;

typedef struct {
    uint32 hash, text_offset, record_offset;
} ArchiveName;

typedef struct {
    uint32 references;
    struct {
        uint32 offset, size;
    } files[lengthof(FILES)];
} ArchiveRecord;

/* Whether a word is safe in a path, and in a command. */
static bool is_plain(const char *word) {
    const char *allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.@";
    return strlen(word) < NAMEDATALEN && !word[strspn(word, allowed)] && !strchr("_-.@", word[0]);
}

bool locale_normalize(const char *name, char normal[NAMEDATALEN]) {
    if (!name || !is_plain(name) || strcmp(name, "C") == 0 || strcmp(name, "POSIX") == 0) return false;
    for (bool is_encoding = false; *name; name++) {
        if (*name == '.' || *name == '@') is_encoding = *name == '.';
        if (!is_encoding) *normal++ = *name;
        else if (*name != '-' && *name != '_') *normal++ = pg_ascii_tolower(*name);
    }
    *normal = '\0';
    return true;
}

static bool is_spelling_of(const char *name, const char *normal) {
    char own[NAMEDATALEN];
    return locale_normalize(name, own) && strcmp(own, normal) == 0;
}

static void *read_at(int archive, uint32 offset, size_t size) {
    void *part = palloc(size);
    if (pread(archive, part, size, offset) == (ssize_t)size) return part;
    ereport(ERROR, errcode(ERRCODE_IO_ERROR), errmsg("an archive of locales on the server's machine is damaged"));
}

static ArchiveRecord *find_record(int archive, const char *name) {
    ArchiveHead *head = read_at(archive, 0, sizeof *head);
    if (head->magic != ARCHIVE_MAGIC) return NULL;
    ArchiveName *names = read_at(archive, head->names_offset, head->names_count * sizeof *names);
    size_t size = strlen(name) + 1;
    for (uint32 i = 0; i < head->names_count; i++) {
        if (names[i].record_offset && memcmp(read_at(archive, names[i].text_offset, size), name, size) == 0)
            return read_at(archive, names[i].record_offset, sizeof(ArchiveRecord));
    }
    return NULL;
}

static bool read_archive(const char *path, const char *name, Bytes *files) {
    int archive = OpenTransientFile(path, O_RDONLY);
    if (archive < 0) return false;
    ArchiveRecord *record = find_record(archive, name);
    for (size_t i = 0; record && i < lengthof(FILES); i++) {
        uint32 size = record->files[i].size;
        if (FILES[i]) files[i] = (Bytes){read_at(archive, record->files[i].offset, size), size};
    }
    CloseTransientFile(archive);
    return record != NULL;
}

static bool read_fetched(const char *name, Bytes *files) {
    char *paths = getenv(ARCHIVES_VARIABLE) ? pstrdup(getenv(ARCHIVES_VARIABLE)) : NULL;
    while (paths) {
        if (read_archive(strsep(&paths, ":"), name, files)) return true;
    }
    return false;
}

static bool read_folder(const char *folder, Bytes *files) {
    for (size_t i = 0; i < lengthof(FILES); i++) {
        if (FILES[i] && !(files[i] = file_read(psprintf("%s/%s", folder, FILES[i]))).data) return false;
    }
    return true;
}

/* Returns an empty folder that only this backend uses. */
static char *scratch_folder(void) {
    char *folder = psprintf("./ourodb_locale.%d", MyProcPid);
    if (access(folder, F_OK) == 0) rmtree(folder, true);
    folder_make(folder);
    return folder;
}

static bool run_localedef(const char *source, const char *encoding, Bytes *files) {
    char *folder = scratch_folder();
    FILE *program = OpenPipeStream(psprintf("localedef -i %s -f %s %s >&2", source, encoding, folder), "r");
    bool is_made = program && ClosePipeStream(program) == 0 && read_folder(folder, files);
    rmtree(folder, true);
    CHECK_FOR_INTERRUPTS();
    return is_made;
}

/* The list has lines such as "en_US.UTF-8 UTF-8" and "de_DE@euro ISO-8859-15". */
static bool compile(const char *name, Bytes *files) {
    for (char *lines = (char *)file_read(SOURCES_LIST).data; lines;) {
        char *encoding = strsep(&lines, "\n");
        char *listed = strsep(&encoding, " ");
        if (!encoding || !is_plain(listed) || !is_plain(encoding)) continue;
        char *language = pnstrdup(listed, strcspn(listed, ".@"));
        char *modifier = listed + strcspn(listed, "@");
        if (is_spelling_of(listed, name) || is_spelling_of(psprintf("%s.%s%s", language, encoding, modifier), name))
            return run_localedef(psprintf("%s%s", language, modifier), encoding, files);
    }
    return false;
}

static bool find_files(const char *name, Bytes *files) {
    char normal[NAMEDATALEN];
    if (!locale_normalize(name, normal)) return false;
    return read_archive(MACHINE_FOLDER "/locale-archive", normal, files) ||
           read_folder(psprintf(MACHINE_FOLDER "/%s", name), files) ||
           read_folder(psprintf(MACHINE_FOLDER "/%s", normal), files) || compile(normal, files) ||
           read_fetched(normal, files);
}

Bytes locale_pack(const char *name) {
    Bytes files[lengthof(FILES)];
    if (!find_files(name, files)) return NO_BYTES;
    StringInfo all = makeStringInfo();
    for (size_t i = 0; i < lengthof(FILES); i++) {
        if (!FILES[i]) continue;
        pq_sendint32(all, files[i].length);
        pq_sendbytes(all, files[i].data, files[i].length);
    }
    char *compressed = palloc(PGLZ_MAX_OUTPUT(all->len));
    int length = pglz_compress(all->data, all->len, compressed, PGLZ_strategy_always);
    if (length < 0) elog(ERROR, "the files of the locale \"%s\" don't compress", name);
    uint32 size = pg_hton32(all->len);
    return bytes_join((Bytes){(char *)&size, sizeof size}, (Bytes){compressed, length});
}

void locale_unpack(Bytes packed, const char *folder) {
    StringInfoData all;
    initReadOnlyStringInfo(&all, (char *)packed.data, packed.length);
    int size = pq_getmsgint(&all, sizeof(uint32));
    initReadOnlyStringInfo(&all, palloc(size), size);
    Bytes compressed = bytes_from(packed, sizeof(uint32));
    if (pglz_decompress(compressed.data, compressed.length, all.data, size, true) != size)
        ereport(ERROR, errcode(ERRCODE_DATA_CORRUPTED), errmsg("the stored locale for \"%s\" is damaged", folder));
    char *scratch = scratch_folder();
    folder_make(psprintf("%s/LC_MESSAGES", scratch));
    for (size_t i = 0; i < lengthof(FILES); i++) {
        if (!FILES[i]) continue;
        int length = pq_getmsgint(&all, sizeof(uint32));
        file_write(psprintf("%s/%s", scratch, FILES[i]), (Bytes){pq_getmsgbytes(&all, length), length});
    }
    pfree(all.data);
    if (rename(scratch, folder) == 0) return;
    if (errno != ENOTEMPTY && errno != EEXIST) file_fail(folder);
    rmtree(scratch, true);
}
