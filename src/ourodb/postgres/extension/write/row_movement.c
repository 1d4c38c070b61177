/* Records that an update has given a row another primary key or partition.
 *
 * A row that moves leaves VALUE_MOVED, so that a waiter doesn't take it for deleted. Later rows under that key carry
 * the mark on (BIRTH_AFTER_MOVE), and leave it again. In a partition it stands for a move to another partition.
 *
 * Where the mark would so mislead a row's own waiters, the row also leaves a correction: VALUE_MOVED under
 * `key | birth | departure`. This is a stored format. No read sees it, and it ends with the history.
 */

#include "row_movement.h"

#include "../transaction/buffer.h"
#include "../transaction/transaction.h"

static Departure usual_departure(Relation table) {
    return table->rd_rel->relispartition ? ROW_CHANGED_PARTITION : ROW_CHANGED_KEY;
}

static Bytes correction_key(Row row, Departure departure) {
    uint32 words[] = {pg_hton32(row_head(row.value).birth | BIRTH_AFTER_MOVE), pg_hton32(departure)};
    return bytes_join(row.key, (Bytes){(char *)words, sizeof words});
}

static bool has_mark(Bytes value) {
    return value.data && (value.length == 0 || row_head(value).birth & BIRTH_AFTER_MOVE);
}

void move_away(Relation table, Row row, Departure departure, Row next, CommandId command) {
    Assert((departure == ROW_CHANGED_KEY) == (next.value.data != NULL));
    bool leaves_mark = departure != ROW_WAS_DELETED || has_mark(row.value);
    BufferItem *item = buffer_put(row.key, leaves_mark ? VALUE_MOVED : NO_BYTES, command + 1);
    item->write->leaves_partition = departure == ROW_CHANGED_PARTITION;
    if (departure == ROW_CHANGED_KEY) {
        item->write->moved_to = buffer_allocate(buffer_space(row.key), sizeof(Row));
        *item->write->moved_to = next;
    }
    /* Others know only the row that the store has. */
    if (!leaves_mark || !item->grant || item->grant->stored.length == 0) return;
    Row stored = {row.key, item->grant->stored};
    if (!row_lives_in(stored, row.value)) {
        if (has_mark(row.value)) return;
        departure = ROW_WAS_DELETED;
    }
    if (departure != usual_departure(table)) transaction_put(correction_key(stored, departure), VALUE_MOVED);
}

Departure move_departure_of(Relation table, Row row, Bytes stored) {
    if (!has_mark(stored)) return ROW_WAS_DELETED;
    Pair corrections[] = {{.key = correction_key(row, ROW_WAS_DELETED)}, {.key = correction_key(row, ROW_CHANGED_KEY)}};
    /* Only a lock tells VALUE_MOVED from no value, and it keeps neither key. */
    transaction_lock_stored(corrections, lengthof(corrections), LockTupleKeyShare, FLAG_IF_PRESENT);
    if (corrections[0].value.data) return ROW_WAS_DELETED;
    /* A row that has come back through another partition has a new birth. */
    return corrections[1].value.data && stored.length == 0 ? ROW_CHANGED_KEY : usual_departure(table);
}

Bytes move_follow(Row row, CommandId command) {
    for (;;) {
        Write *write = item_write_seen(buffer_find(row.key), command);
        while (write && !row_lives_in(row, write->moved_to ? write->moved_to->value : write->value))
            write = write->older;
        if (!write || !write->moved_to) return row.key;
        row.key = write->moved_to->key;
    }
}

const Write *move_last_write(Row row) {
    const Write *write = buffer_find(move_follow(row, InvalidCommandId))->write;
    const Write *successor = NULL;
    for (; write && !row_lives_in(row, write->value); write = write->older) successor = write;
    return successor ? successor : write;
}

void move_refuse_to_follow(void) {
    ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
            errmsg("tuple to be locked was already moved to another partition due to concurrent update"));
}
