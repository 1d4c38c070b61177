/* Writes, reads and caches the descriptors of spaces.
 *
 * A server keeps each descriptor in a local file, so that a new backend needs neither a request nor the catalog's
 * range. The file is the relation's visibility map: PostgreSQL deletes it with the storage, and ignores less than a
 * block. It is only a cache. Where it is missing or empty, as after CREATE DATABASE, the first reader fills it.
 */

#include "descriptors.h"

#include <unistd.h>

#include "../base/relations.h"
#include "../format/catalog_keys.h"
#include "../format/gist_classes.h"
#include "../format/index_formats.h"
#include "../format/keys.h"
#include "statement.h"
#include "transaction.h"

#include "access/genam.h"
#include "access/relation.h"
#include "access/table.h"
#include "access/xact.h"
#include "commands/extension.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "storage/lmgr.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

enum { COLUMN_BYTES = 9, DESCRIPTOR_BYTES_MAX = 2 + INDEX_MAX_KEYS * COLUMN_BYTES };

#define SPREAD_MARK ((Bytes){&(char){BUCKET_COUNT}, 1})

static bool spreads_new;

void descriptors_init(void) {
    DefineCustomBoolVariable("ourodb.spread_new", "For tests: spreads each new table and index that can be.", NULL,
                             &spreads_new, false, PGC_SUSET, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
}

static Bytes key_of(RelFileNumber number) { return catalog_key(MyDatabaseId, KEY_DESCRIPTOR, number); }

static int count_columns(Relation relation, Format format) {
    return relation->rd_index && format != FORMAT_EMPTY ? relation->rd_index->indnkeyatts : 0;
}

static Bytes encode(Relation relation, const SpaceDescriptor *descriptor) {
    StringInfoData value;
    initStringInfoExt(&value, DESCRIPTOR_BYTES_MAX);
    pq_sendbyte(&value, descriptor->format);
    for (int i = 0; i < count_columns(relation, descriptor->format); i++) {
        pq_sendbyte(&value, descriptor->columns[i].form);
        pq_sendint32(&value, descriptor->columns[i].hash_function | descriptor->columns[i].encoding);
        pq_sendint32(&value, descriptor->columns[i].fingerprint);
    }
    if (descriptor->is_spread) pq_sendbyte(&value, BUCKET_COUNT);
    Assert(value.len <= DESCRIPTOR_BYTES_MAX);
    return (Bytes){value.data, value.len};
}

pg_noreturn static void refuse_unknown(Relation relation, const char *what, int number) {
    ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
            errmsg("%s \"%s\" is stored with %s %d, which this release of OuroDB cannot read",
                   relation->rd_index ? "index" : "table", RelationGetRelationName(relation), what, number),
            errhint("Run the release that stored it, or a later one%s.", relation->rd_index ? ", or REINDEX" : ""));
}

/* Returns what this release can't read of a descriptor, or NULL. `number` then names its variant. */
static const char *try_decode(Relation relation, Bytes stored, SpaceDescriptor *descriptor, int *number) {
    StringInfoData value;
    initReadOnlyStringInfo(&value, (char *)stored.data, stored.length);
    *descriptor = (SpaceDescriptor){.format = *number = pq_getmsgbyte(&value)};
    /* A vector index needs a column with a fixed number of dimensions. When ALTER TABLE removes that number, PostgreSQL
     * keeps the index without a rebuild, so treat it as empty and unused. Its outdated entries never come back into
     * use: fixing the number again rewrites the table, which rebuilds the index.
     */
    if (descriptor->format == FORMAT_LISTS && relation->rd_index && index_newest_format(relation) == FORMAT_EMPTY) {
        descriptor->format = FORMAT_EMPTY;
        return NULL;
    }
    bool is_known = relation->rd_index ? index_can_have_format(relation, descriptor->format)
                                       : descriptor->format == FORMAT_PLAIN || descriptor->format == FORMAT_APART;
    if (!is_known) return "format";
    int count = count_columns(relation, descriptor->format);
    descriptor->is_spread = stored.length > 1 + count * COLUMN_BYTES && stored.data[stored.length - 1] == BUCKET_COUNT;
    if (stored.length != 1 + count * COLUMN_BYTES + descriptor->is_spread) return "a variant of format";
    for (ColumnForm *column = descriptor->columns; column < descriptor->columns + count; column++) {
        column->form = *number = pq_getmsgbyte(&value);
        *(column->form < FORM_EXACT ? &column->hash_function : &column->encoding) = pq_getmsgint(&value, 4);
        column->fingerprint = pq_getmsgint(&value, 4);
        if (column->form > FORM_BESIDE) return "column format";
        if (!encoding_is_known(column->encoding)) return "a variant of column format";
    }
    return NULL;
}

static SpaceDescriptor decode(Relation relation, Bytes stored) {
    SpaceDescriptor descriptor;
    int number;
    const char *unknown = try_decode(relation, stored, &descriptor, &number);
    if (unknown) refuse_unknown(relation, unknown, number);
    return descriptor;
}

static SpaceDescriptor describe(Relation relation, Format format,
                                ColumnForm (*form_of)(Relation, const IndexInfo *, int)) {
    SpaceDescriptor descriptor = {.format = format};
    int count = count_columns(relation, descriptor.format);
    IndexInfo *info = count > 0 ? index_info_of(relation) : NULL;
    for (int i = 0; i < count; i++) descriptor.columns[i] = form_of(relation, info, i);
    return descriptor;
}

static Format first_format_of(Relation relation) {
    return relation->rd_index ? index_first_format(relation) : FORMAT_PLAIN;
}

static Bytes by_catalog(Relation relation) {
    SpaceDescriptor descriptor = describe(relation, first_format_of(relation), form_by_catalog);
    return encode(relation, &descriptor);
}

static Bytes read_local(RelFileLocator locator) {
    int file = BasicOpenFile(relpathperm(locator, VISIBILITYMAP_FORKNUM).str, O_RDONLY);
    if (file < 0) return NO_BYTES;
    char value[DESCRIPTOR_BYTES_MAX + 1];
    int length = read(file, value, sizeof value);
    close(file);
    return length > 0 ? bytes_copy(CurrentMemoryContext, (Bytes){value, length}) : NO_BYTES;
}

/* Caches a relation's descriptor (its stored key format) in a local file, under the name of its visibility map. It
 * needs no lock, since backends that race here write the same bytes. After a failure the file is removed, and the next
 * reader asks the store.
 */
void descriptor_adopt(RelFileLocator locator, Bytes value) {
    RelPathStr path = relpathperm(locator, VISIBILITYMAP_FORKNUM);
    int file = BasicOpenFile(path.str, O_WRONLY | O_CREAT);
    if (file < 0 || write(file, value.data, value.length) != value.length || ftruncate(file, value.length) != 0)
        unlink(path.str);
    if (file >= 0) close(file);
}

static Bytes read_stored(RelFileNumber number) { return transaction_get_one(view_newest(), key_of(number)); }

static Bytes value_of(Relation relation) {
    if (RelationUsesLocalBuffers(relation)) return by_catalog(relation);
    Bytes value = read_local(relation->rd_locator);
    if (value.data) return value;
    /* An old index may have no stored descriptor, and then its key format is derived from the catalog. DDL that would
     * change the derived format stores the descriptor in the same commit, and the store commits before the local
     * catalog. So derive first, and read the store second. In the other order we could miss the descriptor, and then
     * derive a wrong one from the changed catalog.
     */
    Bytes derived = by_catalog(relation);
    value = read_stored(relation->rd_locator.relNumber);
    if (!value.data) value = derived;
    /* Don't cache the descriptor of an index that isn't ready: CREATE INDEX CONCURRENTLY may not have built it yet, and
     * only the build decides its real descriptor.
     */
    if (!relation->rd_index || relation->rd_index->indisready) descriptor_adopt(relation->rd_locator, value);
    return value;
}

SpaceDescriptor descriptor_of(Relation relation) {
    scratch_begin();
    SpaceDescriptor descriptor = decode(relation, value_of(relation));
    scratch_end();
    return descriptor;
}

static void give(RelFileLocator locator, Bytes value) {
    transaction_put(key_of(locator.relNumber), value);
    descriptor_adopt(locator, value);
    layouts_outdate();
}

/* Whether a table's keys are spread over hash buckets. It looks at the descriptor's raw bytes, because decoding refuses
 * a format that this release doesn't know, and TRUNCATE, which calls this, must work even on such a table.
 */
static bool is_spread_table(Relation table) {
    return table_is_stored(table) && bytes_equal(bytes_from(value_of(table), 1), SPREAD_MARK);
}

/* Whether the new storage `locator` replaces that of a table whose keys are spread over hash buckets, and so must be
 * spread too. TRUNCATE gives new storage to the same relation. A rewrite instead fills a transient table, which
 * PostgreSQL links to the original only later. So find the original by the transient table's name, pg_temp_<OID>.
 */
static bool replaces_spread_table(Relation table, RelFileLocator locator) {
    if (!RelFileLocatorEquals(locator, table->rd_locator)) return is_spread_table(table);
    const char *name = RelationGetRelationName(table), *prefix = "pg_temp_";
    Oid oid = strncmp(name, prefix, strlen(prefix)) == 0 ? atooid(name + strlen(prefix)) : InvalidOid;
    bool is_locked = OidIsValid(oid) && CheckRelationOidLockedByMe(oid, AccessExclusiveLock, false);
    Relation original = is_locked ? try_relation_open(oid, NoLock) : NULL;
    if (!original) return spreads_new;
    bool is_spread = is_spread_table(original);
    relation_close(original, NoLock);
    return is_spread;
}

void descriptor_give_to_table(Relation table, RelFileLocator locator) {
    SpaceDescriptor descriptor = {.format = FORMAT_APART, .is_spread = replaces_spread_table(table, locator)};
    give(locator, encode(table, &descriptor));
}

bool descriptor_can_spread(Relation index) {
    Form_pg_index form = index->rd_index;
    if (index->rd_amhandler != F_BTHANDLER || form->indisexclusion || index_newest_format(index) != FORMAT_PLAIN)
        return false;
    IndexInfo *info = index_info_of(index);
    for (int i = 0; form->indisunique && i < form->indnkeyatts; i++) {
        if (!form->indimmediate || form_of_new_index(index, info, i).form < FORM_EXACT) return false;
    }
    return true;
}

static Bytes key_of_wish(Oid index) { return catalog_key(MyDatabaseId, KEY_SPREAD, index); }

void descriptor_wish_spread(Oid index, bool is_spread) {
    transaction_put(key_of_wish(index), is_spread ? (Bytes){"\1", 1} : NO_BYTES);
}

static bool is_wished(Oid index) { return transaction_get_one(view_newest(), key_of_wish(index)).data; }

/* Whether `copy` could be the name that REINDEX CONCURRENTLY gives to its copy of the index `original`. PostgreSQL
 * appends "_ccnew" and perhaps a number to the original's name, which it truncates if the result would be too long.
 */
static bool is_named_after(const char *copy, const char *original) {
    size_t length = strrchr(copy, '_') ? strrchr(copy, '_') - copy : 0;
    bool may_be_cut = strlen(copy) + MAX_MULTIBYTE_CHAR_LEN >= NAMEDATALEN;
    return strncmp(copy, original, length) == 0 && (may_be_cut || strlen(original) == length);
}

/* Whether an index is REINDEX CONCURRENTLY's copy of one that the user has asked to spread over hash buckets. That wish
 * is stored under the original's OID, and the copy has another. So find the original by its columns and name, and store
 * the wish for the copy too.
 */
static bool copies_spread_index(Relation index) {
    if (index->rd_index->indisready || !statement_is(T_ReindexStmt)) return false;
    Relation table = table_open(index->rd_index->indrelid, NoLock);
    bool copies = false;
    foreach_oid(oid, RelationGetIndexList(table)) {
        Relation other = index_open(oid, AccessShareLock);
        int2vector *columns = &index->rd_index->indkey;
        copies |= other->rd_index->indkey.dim1 == columns->dim1 &&
                  memcmp(other->rd_index->indkey.values, columns->values, columns->dim1 * sizeof(int16)) == 0 &&
                  is_named_after(RelationGetRelationName(index), RelationGetRelationName(other)) && is_wished(oid);
        index_close(other, AccessShareLock);
    }
    table_close(table, NoLock);
    if (copies) descriptor_wish_spread(RelationGetRelid(index), true);
    return copies;
}

/* Whether the index that is being built is to spread its keys over hash buckets. Users ask for that with ourodb.spread,
 * and looking up such a wish costs a request to the store. A database without the extension `ourodb` can have no
 * wishes, so check that first.
 */
static bool is_to_be_spread(Relation index) {
    if (spreads_new) return descriptor_can_spread(index);
    return OidIsValid(get_extension_oid("ourodb", true)) && descriptor_can_spread(index) &&
           (is_wished(RelationGetRelid(index)) || copies_spread_index(index));
}

SpaceDescriptor descriptor_for_index(Relation index) {
    Format format = index_newest_format(index);
    if (format == FORMAT_CELLS || format == FORMAT_BORROWED_TERMS) return describe(index, format, gist_form_of);
    bool is_spread = is_to_be_spread(index);
    SpaceDescriptor descriptor = describe(index, format, form_of_new_index);
    descriptor.is_spread = is_spread;
    for (int i = 0; index->rd_index->indisunique && i < index->rd_index->indnkeyatts; i++) {
        if (form_folds_by_icu(descriptor.columns[i])) descriptor.format = FORMAT_SECONDARY;
    }
    return descriptor;
}

void descriptor_give_to_copy(Relation relation, const SpaceDescriptor *original) {
    give(relation->rd_locator, encode(relation, original));
}

/* Start from the descriptor in the store, if there is one. In this server's cached copy, descriptor_disown_weights may
 * have zeroed the collations' fingerprints, and that local change must not be stored.
 */
void descriptor_change_format(Relation index, Format format) {
    Bytes stored = read_stored(index->rd_locator.relNumber);
    SpaceDescriptor descriptor = decode(index, stored.data ? stored : value_of(index));
    descriptor.format = format;
    descriptor_give_to_copy(index, &descriptor);
}

bool descriptor_of_former(Relation index, RelFileNumber number, SpaceDescriptor *descriptor) {
    Bytes stored = read_stored(number);
    return !try_decode(index, stored.data ? stored : by_catalog(index), descriptor, &(int){0});
}

void descriptor_disown_weights(Relation index) {
    SpaceDescriptor descriptor = descriptor_of(index);
    /* A constraint's own keys stay in use. */
    Form lapsed = layout_of_index(index)->order ? FORM_BESIDE : FORM_WEIGHED;
    for (int i = 0; i < count_columns(index, descriptor.format); i++) {
        if (descriptor.columns[i].form == lapsed) descriptor.columns[i].fingerprint = 0;
    }
    descriptor_adopt(index->rd_locator, encode(index, &descriptor));
    layouts_outdate();
}

void descriptor_delete(RelFileNumber number) { transaction_put(key_of(number), NO_BYTES); }

/* Whether a statement can give an operator a hash function, or take one away. That would change the key encodings
 * (forms) that are derived from the catalog for old indexes without a stored descriptor.
 */
static bool may_change_forms(Node *statement) {
    switch (nodeTag(statement)) {
    case T_AlterExtensionContentsStmt:
    case T_AlterExtensionStmt:
    case T_AlterOperatorStmt:
    case T_AlterOpFamilyStmt:
    case T_CreateExtensionStmt:
    case T_CreateOpClassStmt:
    case T_DropOwnedStmt: return true;
    case T_DropStmt: {
        DropStmt *drop = (DropStmt *)statement;
        ObjectType kind = drop->removeType;
        if (kind == OBJECT_EXTENSION || kind == OBJECT_OPCLASS || kind == OBJECT_OPFAMILY) return true;
        return drop->behavior == DROP_CASCADE && kind != OBJECT_TABLE && kind != OBJECT_VIEW && kind != OBJECT_INDEX;
    }
    default: return false;
    }
}

static bool has_fixed_forms(HeapTuple index) {
    oidvector *classes =
        (oidvector *)DatumGetPointer(SysCacheGetAttrNotNull(INDEXRELID, index, Anum_pg_index_indclass));
    for (int i = 0; i < classes->dim1; i++) {
        if (!form_is_fixed(classes->values[i])) return false;
    }
    return true;
}

static bool lacks_descriptor(Oid index) {
    HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(index));
    Form_pg_class form = row ? (Form_pg_class)GETSTRUCT(row) : NULL;
    return form && form->relkind == RELKIND_INDEX && form->relpersistence != RELPERSISTENCE_TEMP &&
           !read_stored(form->relfilenode).data;
}

/* Stores the descriptor of each index whose keys DDL could make unreadable: it has no stored descriptor, so its key encodings
 * (forms) are derived from the catalog, and its operator classes are of a kind that can change.
 */
static void describe_endangered(void) {
    scratch_begin();
    Relation catalog = table_open(IndexRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
    for (HeapTuple row; (row = systable_getnext(scan));) {
        Oid oid = ((Form_pg_index)GETSTRUCT(row))->indexrelid;
        if (oid < FirstNormalObjectId || has_fixed_forms(row) || !lacks_descriptor(oid)) continue;
        Relation index = try_index_open(oid, AccessShareLock);
        if (!index) continue;
        if (index_is_stored(index) && index->rd_index->indisready) give(index->rd_locator, value_of(index));
        index_close(index, AccessShareLock);
    }
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    scratch_end();
}

void descriptors_before_statement(Node *statement) {
    if (!creating_extension && may_change_forms(statement)) describe_endangered();
}
