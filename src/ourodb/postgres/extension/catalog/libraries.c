/* Checks at the start that this machine has the extensions in use.
 *
 * Adoption sees the catalogs, but only the postmaster has the operator's search paths. So a file leads from one to the
 * other. Each of its notes is an extension, its version and one library, with a zero after each.
 */

#include "libraries.h"

#include <fnmatch.h>

#include "../base/errors.h"
#include "../base/files.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc_tables.h"
#include "utils/syscache.h"

#define NOTES_FILE "ourodb_libraries"
#define OWN_FOLDER "$libdir/"

static void add_word(StringInfo notes, const char *word) { appendBinaryStringInfo(notes, word, strlen(word) + 1); }

static void note_function(StringInfo notes, HeapTuple function) {
    Form_pg_proc form = (Form_pg_proc)GETSTRUCT(function);
    if (form->prolang != ClanguageId) return;
    Oid owner = getExtensionOfObject(ProcedureRelationId, form->oid);
    HeapTuple extension = SearchSysCacheCopy1(EXTENSIONOID, ObjectIdGetDatum(owner));
    if (!extension) return;
    StringInfo note = makeStringInfo();
    add_word(note, NameStr(((Form_pg_extension)GETSTRUCT(extension))->extname));
    add_word(note, TextDatumGetCString(SysCacheGetAttrNotNull(EXTENSIONOID, extension, Anum_pg_extension_extversion)));
    add_word(note, TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, Anum_pg_proc_probin)));
    if (!memmem(notes->data, notes->len, note->data, note->len)) appendBinaryStringInfo(notes, note->data, note->len);
}

void libraries_note(void) {
    StringInfo notes = makeStringInfo();
    Bytes earlier = file_read(NOTES_FILE);
    if (earlier.data) appendBinaryStringInfo(notes, earlier.data, earlier.length);
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_proc_oid, BTGreaterEqualStrategyNumber, F_OIDGE, ObjectIdGetDatum(FirstNormalObjectId));
    Relation functions = table_open(ProcedureRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(functions, ProcedureOidIndexId, true, NULL, 1, &key);
    for (HeapTuple row; (row = systable_getnext(scan));) note_function(notes, row);
    systable_endscan(scan);
    table_close(functions, AccessShareLock);
    file_write(NOTES_FILE, (Bytes){notes->data, notes->len});
}

/* Returns an extension's package in conda-forge, or NULL. */
static const char *package_of(const char *extension) {
    if (strcmp(extension, "vector") == 0) return "pgvector";
    return strncmp(extension, "postgis", strlen("postgis")) == 0 ? "postgis" : NULL;
}

/* Looks for a library as load_external_function does. Loading it here would preload it. */
static bool has_file(const char *name) {
    if (strncmp(name, OWN_FOLDER, strlen(OWN_FOLDER)) == 0 && !first_dir_separator(name + strlen(OWN_FOLDER)))
        name += strlen(OWN_FOLDER);
    if (first_dir_separator(name)) return pg_file_exists(substitute_path_macro(name, "$libdir", pkglib_path));
    return find_in_path(name, Dynamic_library_path, "dynamic_library_path", "$libdir", pkglib_path) != NULL;
}

/* The version of a script "NAME--VERSION.sql" or "NAME--OLD--VERSION.sql", if that begins with a digit. */
static char *version_of_script(const char *file, const char *extension) {
    char *prefix = psprintf("%s--", extension);
    const char *end = strrchr(file, '.');
    if (strncmp(file, prefix, strlen(prefix)) != 0 || !end || strcmp(end, ".sql") != 0) return NULL;
    while (strstr(file, "--")) file = strstr(file, "--") + strlen("--");
    return isdigit((unsigned char)*file) ? pnstrdup(file, end - file) : NULL;
}

/* Returns the newest version of an extension on this machine, or NULL if it isn't known. */
static char *newest_version(const char *extension) {
    /* The last folder is our own. */
    if (fnmatch("$system:*", Extension_control_path, 0) != 0 || fnmatch("*:*:*", Extension_control_path, 0) == 0)
        return NULL;
    char shared[MAXPGPATH];
    get_share_path(my_exec_path, shared);
    char *path = psprintf("%s/extension", shared);
    char *newest = NULL;
    DIR *folder = AllocateDir(path);
    for (struct dirent *entry; (entry = ReadDir(folder, path));) {
        char *version = version_of_script(entry->d_name, extension);
        if (version && (!newest || strverscmp(version, newest) > 0)) newest = version;
    }
    FreeDir(folder);
    return newest;
}

/* The node shows only the message, so that has the advice too. */
static void check_note(const char *extension, const char *version, const char *library) {
    if (!has_file(library) && !has_file(psprintf("%s%s", library, DLSUFFIX))) {
        const char *package = package_of(extension);
        ereport(FATAL, errcode(ERRCODE_UNDEFINED_FILE),
                errmsg("a database uses the extension \"%s\", and this machine lacks its library \"%s\": %s", extension,
                       library, package ? psprintf("run `ouro install-postgres --with %s`", package) : "install it"));
    }
    char *own = isdigit((unsigned char)*version) ? newest_version(extension) : NULL;
    if (!own || strverscmp(own, version) >= 0) return;
    ereport(FATAL, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
            errmsg("a database uses version %s of the extension \"%s\", and this machine has only %s: upgrade it",
                   version, extension, own));
}

static const char *take_word(Bytes *notes) {
    const char *word = notes->data;
    *notes = bytes_from(*notes, strlen(word) + 1);
    return word;
}

void libraries_check(void) {
    Bytes notes = IsPostmasterEnvironment ? file_read(NOTES_FILE) : NO_BYTES;
    while (notes.length > 0) {
        const char *extension = take_word(&notes);
        const char *version = take_word(&notes);
        check_note(extension, version, take_word(&notes));
    }
}

void libraries_check_available(const char *extension) {
    /* No later server would find the library, and so none would start. */
    if (find_option("dynamic_library_path", false, false, ERROR)->source > PGC_S_ARGV)
        refuse("an extension from a session's own dynamic_library_path",
               "Give it to each node with --postgres-settings.");
    const char *package = package_of(extension);
    if (!package || extension_file_exists(extension) || OidIsValid(get_extension_oid(extension, true))) return;
    ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("extension \"%s\" is not available", extension),
            errhint("Run `ouro install-postgres --with %s` on each machine that may run PostgreSQL.", package));
}
