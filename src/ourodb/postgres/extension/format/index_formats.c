/* Chooses the format of an index. */

#include "index_formats.h"

#include "../base/relations.h"
#include "gist_classes.h"
#include "vectors.h"

#include "utils/fmgroids.h"
#include "utils/rel.h"

Format index_first_format(Relation index) { return index_gets_keys(index) ? FORMAT_PLAIN : FORMAT_EMPTY; }

static Format format_of_brin(Relation index) {
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        if (brin_column_form(index, i) != FORM_NOTHING) return FORMAT_BRIN;
    }
    return FORMAT_EMPTY;
}

Format index_newest_format(Relation index) {
    if (index->rd_amhandler == F_BRINHANDLER) return format_of_brin(index);
    if (index_is_gin(index)) return FORMAT_TERMS;
    bool is_like_gist = index_is_gist(index) || index->rd_amhandler == F_SPGHANDLER;
    if (is_like_gist && gist_format_of(index) != FORMAT_EMPTY) return gist_format_of(index);
    if (vector_class_of(index).metric != METRIC_NONE) return FORMAT_LISTS;
    return index_first_format(index);
}

bool index_can_have_format(Relation index, Format format) {
    if (format == FORMAT_SECONDARY || format == FORMAT_ROWS) return index->rd_index->indisunique;
    return format == FORMAT_EMPTY || format == index_first_format(index) || format == index_newest_format(index);
}
