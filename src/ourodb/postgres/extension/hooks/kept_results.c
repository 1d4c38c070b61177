/* Fetches the long values of the rows that outlast their plan: in variables, and in the results of functions.
 *
 * By the time of their use, a rollback may have undone such a value, or the history may have lost it. The rows that a
 * parallel worker sends to its leader even outlast their process.
 */

#include "kept_results.h"

#include "../transaction/long_handles.h"

#include "access/detoast.h"

bool slot_has_pointer(TupleTableSlot *slot, int column) {
    return !slot->tts_isnull[column] && TupleDescCompactAttr(slot->tts_tupleDescriptor, column)->attlen == -1 &&
           row_pointer_number((struct varlena *)DatumGetPointer(slot->tts_values[column]), &(uint32){0});
}

static bool has_pointers(TupleTableSlot *slot) {
    slot_getallattrs(slot);
    for (int i = 0; i < slot->tts_nvalid; i++) {
        if (slot_has_pointer(slot, i)) return true;
    }
    return false;
}

static bool receive(TupleTableSlot *slot, DestReceiver *self) {
    DestReceiver *next = ((FetchingReceiver *)self)->next;
    if (handles_count() == 0 || !has_pointers(slot)) return next->receiveSlot(slot, next);
    scratch_begin();
    TupleTableSlot *whole = MakeSingleTupleTableSlot(slot->tts_tupleDescriptor, &TTSOpsVirtual);
    for (int i = 0; i < slot->tts_nvalid; i++) {
        Datum value = slot->tts_values[i];
        if (slot_has_pointer(slot, i))
            value = PointerGetDatum(detoast_external_attr((struct varlena *)DatumGetPointer(value)));
        whole->tts_values[i] = value;
        whole->tts_isnull[i] = slot->tts_isnull[i];
    }
    bool wants_more = next->receiveSlot(ExecStoreVirtualTuple(whole), next);
    ExecDropSingleTupleTableSlot(whole);
    scratch_end();
    return wants_more;
}

static void start(DestReceiver *self, int operation, TupleDesc columns) {
    DestReceiver *next = ((FetchingReceiver *)self)->next;
    next->rStartup(next, operation, columns);
}

static void end(DestReceiver *self) {
    DestReceiver *next = ((FetchingReceiver *)self)->next;
    next->rShutdown(next);
}

DestReceiver *kept_results_receiver(DestReceiver *next, FetchingReceiver *room) {
    CommandDest kind = next->mydest;
    if (kind != DestSPI && kind != DestSQLFunction && kind != DestTuplestore && kind != DestTupleQueue) return next;
    *room = (FetchingReceiver){{receive, start, end, NULL, kind}, next};
    return &room->base;
}
