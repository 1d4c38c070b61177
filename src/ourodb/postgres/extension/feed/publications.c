/* Finds and describes the publications of a table, by the rules of PostgreSQL's pgoutput. */

#include "publications.h"

#include "definitions.h"
#include "slots.h"

#include "access/heaptoast.h"
#include "access/table.h"
#include "access/tupconvert.h"
#include "catalog/partition.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_publication.h"
#include "catalog/pg_publication_rel.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "optimizer/optimizer.h"
#include "replication/logicalproto.h"
#include "rewrite/rewriteHandler.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

static MemoryContext memory;
static HTAB *tables;
static bool is_current;
static bool is_for_plugins; /* What slots_want_all_tables said when `tables` was made. */

static void add_name(StringInfo to, const char *name) { pq_sendbytes(to, name, strlen(name) + 1); }

static void add_schema(StringInfo to, Oid schema) {
    add_name(to, schema == PG_CATALOG_NAMESPACE ? "" : get_namespace_name(schema));
}

static void describe_column(StringInfo to, Form_pg_attribute column) {
    add_name(to, NameStr(column->attname));
    pq_sendint32(to, column->atttypid);
    pq_sendint32(to, column->atttypmod);
    if (column->atttypid < FirstGenbkiObjectId) return;
    HeapTuple row = SearchSysCacheCopy1(TYPEOID, ObjectIdGetDatum(getBaseType(column->atttypid)));
    if (!row) elog(ERROR, "cache lookup failed for type %u", column->atttypid);
    add_schema(to, ((Form_pg_type)GETSTRUCT(row))->typnamespace);
    add_name(to, NameStr(((Form_pg_type)GETSTRUCT(row))->typname));
}

static void prepare_output(PublishedTable *published, int position, Oid type) {
    Oid function, element = get_base_element_type(type);
    getTypeOutputInfo(type, &function, &(bool){false});
    fmgr_info(function, &published->outputs[position]);
    type = getBaseType(OidIsValid(element) ? element : type);
    published->depends_on_names |=
        type == MONEYOID || type_is_rowtype(type) || strncmp(format_type_be(type), "reg", strlen("reg")) == 0;
}

/* Hashes a table's constraints. No message has them, but Debezium looks them up after each new description. */
static uint32 hash_of_constraints(Relation table) {
    TupleDesc columns = RelationGetDescr(table);
    uint32 hash = RelationGetPrimaryKeyIndex(table, true);
    for (int i = 0; i < columns->natts; i++) hash = hash_combine(hash, TupleDescAttr(columns, i)->attnotnull);
    for (int i = 0; columns->constr && i < columns->constr->num_defval; i++) {
        const char *tree = columns->constr->defval[i].adbin;
        hash = hash_combine(hash, hash_bytes((const uint8 *)tree, strlen(tree)));
    }
    return hash;
}

static StringInfo describe_relation(PublishedTable *published, Publication *publication, Relation shown) {
    StringInfo to = makeStringInfo();
    pq_sendint32(to, hash_of_constraints(shown));
    pq_sendint32(to, RelationGetRelid(shown));
    add_schema(to, RelationGetNamespace(shown));
    add_name(to, RelationGetRelationName(shown));
    pq_sendbyte(to, shown->rd_rel->relreplident);
    Bitmapset *listed = NULL, *identity = RelationGetIndexAttrBitmap(shown, INDEX_ATTR_BITMAP_IDENTITY_KEY);
    check_and_fetch_column_list(publication, RelationGetRelid(shown), memory, &listed);
    for (int i = 0; i < RelationGetNumberOfAttributes(shown); i++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(shown), i);
        if (!logicalrep_should_publish_column(column, listed, publication->pubgencols_type)) continue;
        int position = get_attnum(published->oid, NameStr(column->attname)) - 1;
        if (position < 0) elog(ERROR, "a partition lacks the column \"%s\"", NameStr(column->attname));
        pq_sendint16(to, position);
        pq_sendbyte(to, shown->rd_rel->relreplident == REPLICA_IDENTITY_FULL ||
                            bms_is_member(column->attnum - FirstLowInvalidHeapAttributeNumber, identity));
        describe_column(to, column);
        prepare_output(published, position, column->atttypid);
    }
    return to;
}

/* Returns a publication's row filter, or NULL if all rows pass. */
static ExprState *filter_of(Oid publication, Relation table, Relation shown) {
    if (SearchSysCacheExists2(PUBLICATIONNAMESPACEMAP, RelationGetNamespace(shown), publication)) return NULL;
    HeapTuple row = SearchSysCacheCopy2(PUBLICATIONRELMAP, RelationGetRelid(shown), publication);
    bool is_null = true;
    Datum tree = row ? SysCacheGetAttr(PUBLICATIONRELMAP, row, Anum_pg_publication_rel_prqual, &is_null) : 0;
    if (is_null) return NULL;
    Node *filter = expand_generated_columns_in_expr(stringToNode(TextDatumGetCString(tree)), shown, 1);
    filter = linitial(map_partition_varattnos(list_make1(filter), 1, table, shown));
    return ExecInitQual(list_make1(expression_planner((Expr *)filter)), NULL);
}

/* `level` counts the ancestors up to the one as which the table is shown. */
static int actions_of(const Publication *publication, Relation table, int level) {
    PublicationActions on = publication->pubactions;
    if (table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE && !publication->pubviaroot) return 0;
    return on.pubinsert << ITEM_INSERT | on.pubupdate << ITEM_UPDATE | on.pubdelete << ITEM_DELETE |
           (on.pubtruncate && level == 0) << ITEM_TRUNCATE;
}

static void add_entry(PublishedTable *published, const char *name, int level, int actions, StringInfo relation,
                      ExprState *filter) {
    StringInfo to = &published->description;
    add_name(to, name);
    pq_sendbyte(to, level);
    pq_sendbyte(to, actions);
    pq_sendint32(to, relation->len);
    pq_sendbytes(to, relation->data, relation->len);
    published->each_actions = lappend_int(published->each_actions, actions);
    published->actions |= actions;
    published->filters = lappend(published->filters, filter);
    if (filter && !published->context) published->context = CreateStandaloneExprContext();
}

static void add_for_plugins(PublishedTable *published, Relation table) {
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i);
        if (!column->attisdropped) prepare_output(published, i, column->atttypid);
    }
    add_entry(published, PLUGINS_PUBLICATION, 0, ALL_ACTIONS, definition_write(table), NULL);
}

static void add_publication(PublishedTable *published, Publication *publication, Relation table, List *ancestors) {
    int level = 0;
    if (publication->pubviaroot && publication->alltables) level = list_length(ancestors);
    else if (publication->pubviaroot) GetTopMostAncestorInPublication(publication->oid, ancestors, &level);
    Relation shown = level > 0 ? table_open(list_nth_oid(ancestors, level - 1), AccessShareLock) : table;
    StringInfo relation = describe_relation(published, publication, shown);
    ExprState *filter = filter_of(publication->oid, table, shown);
    add_entry(published, publication->name, level, actions_of(publication, table, level), relation, filter);
    if (level > 0) table_close(shown, AccessShareLock);
}

static PublishedTable look_up(Relation table) {
    PublishedTable published = {.oid = RelationGetRelid(table)};
    if (!is_publishable_relation(table) || OidIsValid(table->rd_rel->relrewrite)) return published;
    List *ancestors = table->rd_rel->relispartition ? get_partition_ancestors(published.oid) : NIL;
    List *publications = GetAllTablesPublications();
    foreach_oid(each, lappend_oid(list_copy(ancestors), published.oid)) {
        publications = list_concat_unique_oid(publications, GetRelationPublications(each));
        publications = list_concat_unique_oid(publications, GetSchemaPublications(get_rel_namespace(each)));
    }
    initStringInfo(&published.description);
    published.outputs = palloc0_array(FmgrInfo, RelationGetNumberOfAttributes(table));
    published.toast_target = RelationGetToastTupleTarget(table, TOAST_TUPLE_TARGET);
    published.has_full_identity = table->rd_rel->relreplident == REPLICA_IDENTITY_FULL;
    published.identity = RelationGetIndexAttrBitmap(table, INDEX_ATTR_BITMAP_IDENTITY_KEY);
    foreach_oid(each, publications) {
        /* No lock keeps a publication from being dropped. */
        if (SearchSysCacheExists1(PUBLICATIONOID, each))
            add_publication(&published, GetPublication(each), table, ancestors);
    }
    if (is_for_plugins) add_for_plugins(&published, table);
    return published;
}

static void on_relation(Datum argument, Oid relation) { is_current = false; }

static void on_row(Datum argument, int cache, uint32 hash) { is_current = false; }

static void forget_tables(void) {
    static const int CACHES[] = {PUBLICATIONOID, PUBLICATIONRELMAP, PUBLICATIONNAMESPACEMAP, NAMESPACEOID, TYPEOID};
    if (!memory) {
        memory = AllocSetContextCreate(CacheMemoryContext, "OuroDB publications", ALLOCSET_DEFAULT_SIZES);
        CacheRegisterRelcacheCallback(on_relation, 0);
        for (size_t i = 0; i < lengthof(CACHES); i++) CacheRegisterSyscacheCallback(CACHES[i], on_row, 0);
    }
    MemoryContextReset(memory);
    HASHCTL layout = {.keysize = sizeof(Oid), .entrysize = sizeof(PublishedTable), .hcxt = memory};
    tables = hash_create("published tables", 16, &layout, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    is_current = true;
    is_for_plugins = slots_want_all_tables();
}

PublishedTable *published_table(Relation table) {
    /* A new slot changes no catalog, so no invalidation tells of it. */
    if (!is_current || is_for_plugins != slots_want_all_tables()) forget_tables();
    PublishedTable *known = hash_search(tables, &RelationGetRelid(table), HASH_FIND, NULL);
    if (known) return known;
    MemoryContext caller = MemoryContextSwitchTo(memory);
    PublishedTable found = look_up(table);
    MemoryContextSwitchTo(caller);
    return memcpy(hash_search(tables, &found.oid, HASH_ENTER, NULL), &found, sizeof found);
}
