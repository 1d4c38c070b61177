/* Caches centres by their id. They can have megabytes, and any DDL or ANALYZE outdates all layouts, so a new layout
 * reads only their head. They never change, so the newest view serves every snapshot.
 */

#include "centres.h"

#include <math.h>

#include "../base/training_queue.h"
#include "../transaction/transaction.h"

#include "utils/lsyscache.h"
#include "utils/memutils.h"

static MemoryContext memory;
static List *known;

static void copy_piece(const IndexLayout *layout, void *place, Bytes piece, int length) {
    if (!piece.data || piece.length != length)
        ereport(ERROR, errcode(ERRCODE_INDEX_CORRUPTED),
                errmsg("index \"%s\" has damaged centres", get_rel_name(layout->index)), errhint("Run REINDEX INDEX."));
    memcpy(place, piece.data, length);
}

static void read_body(const IndexLayout *layout, Bytes body) {
    int count = (body.length - 1) / CENTRES_PIECE_BYTES + 1;
    Pair *pieces = palloc0_array(Pair, count);
    for (int i = 0; i < count; i++) pieces[i].key = centres_key(layout->space, i + 1);
    transaction_get(view_newest(), pieces, count);
    for (int i = 0; i < count; i++) {
        Bytes rest = bytes_from(body, i * CENTRES_PIECE_BYTES);
        copy_piece(layout, (char *)rest.data, pieces[i].value, Min(rest.length, CENTRES_PIECE_BYTES));
    }
}

static void compute_lengths(Centres *centres) {
    centres->lengths = palloc_array(double, centres->head.count);
    const int16 *next = centres->points;
    for (int list = 0; list < centres->head.count; list++) {
        double square = 0;
        for (int i = 0; i < centres->class.width; i++) {
            double coordinate = centres->origin[i] + centres->head.step * *next++;
            square += coordinate * coordinate;
        }
        centres->lengths[list] = sqrt(square);
    }
}

static const Centres *read_centres(const IndexLayout *layout) {
    static const Centres UNTRAINED;
    Bytes stored = transaction_get_one(view_newest(), centres_key(layout->space, 0));
    if (!stored.data) return &UNTRAINED;
    CentresHead head;
    copy_piece(layout, &head, stored, sizeof head);
    foreach_ptr(Centres, each, known) {
        if (each->head.id == head.id) return each;
    }
    if (!memory) memory = AllocSetContextCreate(TopMemoryContext, "OuroDB centres", ALLOCSET_SMALL_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    Centres *centres = centres_create(&layout->vectors, head);
    MemoryContextSwitchTo(caller);
    read_body(layout, centres->body);
    MemoryContextSwitchTo(memory);
    compute_lengths(centres);
    known = lappend(known, centres);
    MemoryContextSwitchTo(caller);
    return centres;
}

const Centres *centres_of(IndexLayout *layout) {
    Assert(layout->format == FORMAT_LISTS);
    training_queue_note_use();
    if (layout->centres) return layout->centres;
    scratch_begin();
    layout->centres = read_centres(layout);
    scratch_end();
    return layout->centres;
}

void centres_end(void) {
    if (!memory || MemoryContextMemAllocated(memory, false) <= CENTRES_BYTES_MAX) return;
    MemoryContextDelete(memory);
    memory = NULL;
    known = NIL;
    layouts_outdate();
}
