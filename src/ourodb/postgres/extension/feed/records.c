/* Makes and reads the feed's keys. */

#include "records.h"

enum { FEED_SPACE = 5, DATABASE_AT = SPACE_BYTES + 1, WORDS_AT = DATABASE_AT + sizeof(Oid) };

Bytes feed_prefix(FeedKeyKind kind) { return bytes_join(space_of(InvalidOid, FEED_SPACE), (Bytes){&(char){kind}, 1}); }

static Bytes with_number(Bytes key, uint32 number) {
    return bytes_join(key, (Bytes){(char *)&(uint32){pg_hton32(number)}, sizeof number});
}

static Bytes with_words(Bytes key, uint64 first, uint64 second, uint64 third) {
    uint64 words[] = {pg_hton64(first), pg_hton64(second), pg_hton64(third)};
    return bytes_join(key, (Bytes){(char *)words, sizeof words});
}

Bytes feed_prefix_in(FeedKeyKind kind, Oid database) { return with_number(feed_prefix(kind), database); }

Oid feed_database_of(Bytes key) {
    bytes_require(key, WORDS_AT + 3 * sizeof(uint64), "key of the feed");
    return bytes_word(key, DATABASE_AT) >> 32;
}

Bytes feed_record_key(Oid database, uint64 seat, FeedPlace place) {
    return with_words(feed_prefix_in(FEED_RECORD, database), seat, place.after, place.number);
}

Bytes feed_piece_key(const FeedRecord *record, uint32 number) {
    FeedPlace place = record->head.pieces;
    Bytes prefix = feed_prefix_in(FEED_PIECE, record->database);
    return with_number(with_words(prefix, place.after, place.number, record->seat), number);
}

FeedRecord feed_record_in(Pair pair) {
    bytes_require(pair.value, sizeof(RecordHead) + sizeof(Moment), "record of the feed");
    FeedRecord record = {.database = feed_database_of(pair.key)};
    record.seat = bytes_word(pair.key, WORDS_AT);
    record.place.after = bytes_word(pair.key, WORDS_AT + sizeof(uint64));
    record.place.number = bytes_word(pair.key, WORDS_AT + 2 * sizeof(uint64));
    record.time = bytes_word(pair.value, pair.value.length - sizeof(Moment));
    memcpy(&record.head, pair.value.data, sizeof(RecordHead));
    record.list = bytes_from((Bytes){pair.value.data, pair.value.length - sizeof(Moment)}, sizeof(RecordHead));
    return record;
}

Pair feed_first_in(Span *spans, int count) {
    while (count > 0) {
        Scanned found = gateway_scan_timed(spans, count, false, 1);
        if (found.count > 0) return *found.pairs;
        for (; count > 0 && bytes_compare(spans->end, found.reached) <= 0; count--) spans++;
        if (count > 0 && span_has(*spans, found.reached)) spans->first = found.reached;
    }
    return (Pair){0};
}
