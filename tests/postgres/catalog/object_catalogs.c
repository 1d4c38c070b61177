/* An extension that goes below inv_api.c, and reads and writes the catalogs of
 * large objects itself. */

#include "postgres.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "commands/alter.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "parser/parser.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(create_row);
Datum create_row(PG_FUNCTION_ARGS) {
  Oid oid = LargeObjectCreate(PG_GETARG_OID(0));
  recordDependencyOnOwner(LargeObjectRelationId, oid, GetUserId());
  CommandCounterIncrement();
  PG_RETURN_BOOL(LargeObjectExists(oid));
}

PG_FUNCTION_INFO_V1(drop_rows);
Datum drop_rows(PG_FUNCTION_ARGS) {
  LargeObjectDrop(PG_GETARG_OID(0));
  deleteSharedDependencyRecordsFor(LargeObjectRelationId, PG_GETARG_OID(0), 0);
  CommandCounterIncrement();
  PG_RETURN_BOOL(LargeObjectExists(PG_GETARG_OID(0)));
}

PG_FUNCTION_INFO_V1(drop_by_address);
Datum drop_by_address(PG_FUNCTION_ARGS) {
  performDeletion(&(ObjectAddress){LargeObjectRelationId, PG_GETARG_OID(0), 0},
                  DROP_RESTRICT, 0);
  PG_RETURN_BOOL(LargeObjectExists(PG_GETARG_OID(0)));
}

/* Inserts the row of an object with an owner, and draws its OID if that is 0.
 */
PG_FUNCTION_INFO_V1(insert_object);
Datum insert_object(PG_FUNCTION_ARGS) {
  Relation catalog =
      table_open(LargeObjectMetadataRelationId, RowExclusiveLock);
  Oid oid = PG_GETARG_OID(0)
                ? PG_GETARG_OID(0)
                : GetNewOidWithIndex(catalog, LargeObjectMetadataOidIndexId, 1);
  Datum values[] = {ObjectIdGetDatum(oid), PG_GETARG_DATUM(1), 0};
  CatalogTupleInsert(catalog, heap_form_tuple(RelationGetDescr(catalog), values,
                                              (bool[]){false, false, true}));
  recordDependencyOnOwner(LargeObjectRelationId, oid, PG_GETARG_OID(1));
  table_close(catalog, NoLock);
  CommandCounterIncrement();
  PG_RETURN_OID(oid);
}

/* Inserts a page, and then changes its bytes by the ctid that the insert has
 * given. */
PG_FUNCTION_INFO_V1(insert_page);
Datum insert_page(PG_FUNCTION_ARGS) {
  Relation catalog = table_open(LargeObjectRelationId, RowExclusiveLock);
  CatalogIndexState indexes = CatalogOpenIndexes(catalog);
  Datum values[] = {PG_GETARG_DATUM(0), PG_GETARG_DATUM(1),
                    CStringGetTextDatum("first")};
  bool nulls[] = {false, false, false};
  HeapTuple row = heap_form_tuple(RelationGetDescr(catalog), values, nulls);
  CatalogTupleInsertWithInfo(catalog, row, indexes);
  CommandCounterIncrement();
  values[2] = PG_GETARG_DATUM(2);
  row = heap_modify_tuple(row, RelationGetDescr(catalog), values, nulls,
                          (bool[]){false, false, true});
  CatalogTupleUpdateWithInfo(catalog, &row->t_self, row, indexes);
  CatalogCloseIndexes(indexes);
  table_close(catalog, NoLock);
  CommandCounterIncrement();
  PG_RETURN_BOOL(true);
}

static ScanKey key_of(Datum oid) {
  ScanKey key = palloc_object(ScanKeyData);
  ScanKeyInit(key, 1, BTEqualStrategyNumber, F_OIDEQ, oid);
  return key;
}

/* Reads an object's row, runs a statement, and writes the row back with another
 * owner. */
PG_FUNCTION_INFO_V1(update_owner);
Datum update_owner(PG_FUNCTION_ARGS) {
  Relation catalog =
      table_open(LargeObjectMetadataRelationId, RowExclusiveLock);
  SysScanDesc scan =
      systable_beginscan(catalog, LargeObjectMetadataOidIndexId, true, NULL, 1,
                         key_of(PG_GETARG_DATUM(0)));
  HeapTuple row = heap_copytuple(systable_getnext(scan));
  systable_endscan(scan);
  SPI_connect();
  SPI_execute(text_to_cstring(PG_GETARG_TEXT_PP(2)), false, 0);
  SPI_finish();
  ((Form_pg_largeobject_metadata)GETSTRUCT(row))->lomowner = PG_GETARG_OID(1);
  CatalogTupleUpdate(catalog, &row->t_self, row);
  changeDependencyOnOwner(LargeObjectRelationId, PG_GETARG_OID(0),
                          PG_GETARG_OID(1));
  table_close(catalog, NoLock);
  CommandCounterIncrement();
  PG_RETURN_BOOL(true);
}

/* Deletes an object's pages in a scan of the heap, and counts them. */
PG_FUNCTION_INFO_V1(delete_pages);
Datum delete_pages(PG_FUNCTION_ARGS) {
  Relation catalog = table_open(LargeObjectRelationId, RowExclusiveLock);
  TableScanDesc scan =
      table_beginscan_catalog(catalog, 1, key_of(PG_GETARG_DATUM(0)));
  int count = 0;
  for (HeapTuple row; (row = heap_getnext(scan, ForwardScanDirection)); count++)
    CatalogTupleDelete(catalog, &row->t_self);
  heap_endscan(scan);
  table_close(catalog, NoLock);
  CommandCounterIncrement();
  PG_RETURN_INT32(count);
}

PG_FUNCTION_INFO_V1(give_and_grant);
Datum give_and_grant(PG_FUNCTION_ARGS) {
  AlterObjectOwner_internal(LargeObjectRelationId, PG_GETARG_OID(0),
                            PG_GETARG_OID(1));
  CommandCounterIncrement();
  char *text =
      psprintf("GRANT SELECT ON LARGE OBJECT %u TO PUBLIC", PG_GETARG_OID(0));
  ExecuteGrantStmt(
      (GrantStmt *)linitial_node(RawStmt, raw_parser(text, RAW_PARSE_DEFAULT))
          ->stmt);
  PG_RETURN_BOOL(true);
}
