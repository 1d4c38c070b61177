/* Writes and reads the mark of a lapsed index. A reader looks as of its own moment, so it needs no word from the
 * writer.
 */

#include "lapses.h"

#include "../format/keys.h"
#include "../transaction/buffer.h"
#include "../transaction/descriptors.h"

#include "utils/plancache.h"

/* Only the first writers write the mark, since their commits wait for each other at its key. */
void lapse_mark(IndexLayout *layout) {
    Assert(layout_has_lapsed(layout));
    Bytes key = key_of_lapse(layout->space);
    if (layout->is_marked || item_write_seen(buffer_find(key), InvalidCommandId)) return;
    layout->is_marked = transaction_get_one(view_newest(), key).data != NULL;
    if (!layout->is_marked) transaction_put(key, bytes_from(key, SPACE_BYTES));
}

void lapse_check(Relation index, const IndexLayout *layout, ReadView view) {
    if (!layout->has_other_weights && !transaction_get_one(view, key_of_lapse(layout->space)).data) return;
    descriptor_disown_weights(index);
    ResetPlanCache();
    ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
            errmsg("index \"%s\" lacks the changes of a server with another version of ICU",
                   RelationGetRelationName(index)),
            errhint("Run the transaction again. REINDEX the index once all servers have the same version."));
}
