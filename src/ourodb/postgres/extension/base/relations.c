/* A table is stored if it has our callbacks. An index has PostgreSQL's own method, so its table decides. */

#include "relations.h"

#include "access/transam.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"

static const struct TableAmRoutine *stored_method;

void relations_init(const struct TableAmRoutine *method) { stored_method = method; }

bool table_is_stored(Relation table) {
    Assert(stored_method);
    return table->rd_tableam == stored_method;
}

bool index_is_stored(Relation index) {
    if (RelationGetRelid(index) < FirstNormalObjectId) return false;
    Relation table = RelationIdGetRelation(index->rd_index->indrelid);
    bool is_stored = table_is_stored(table);
    RelationClose(table);
    return is_stored;
}

bool index_is_searchable(Relation index) {
    return index->rd_amhandler == F_BTHANDLER || index->rd_amhandler == F_HASHHANDLER;
}

bool index_is_gin(Relation index) { return index->rd_amhandler == F_GINHANDLER; }

bool index_is_gist(Relation index) { return index->rd_amhandler == F_GISTHANDLER; }

bool index_gets_keys(Relation index) { return index_is_searchable(index) || index->rd_index->indisexclusion; }
