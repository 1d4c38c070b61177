/* Makes and recognizes the keys of chunks. */

#include "chunks.h"

#include "../base/bounds.h"
#include "keys.h"

enum { CHUNK_KEY_BYTES = SPACE_BYTES + 1 + sizeof(LongId) + sizeof(uint32) };

Bytes chunk_key(Bytes space, LongValue value, int number) {
    Assert(0 <= number && number < chunk_count(value));
    Bytes key = key_of_long_value(space, value.id);
    return value.chunk_units > 0 ? bytes_join(key, (Bytes){(char *)&(uint32){pg_hton32(number)}, sizeof(uint32)}) : key;
}

int chunk_weight(Pair write) {
    bool deletes_chunk =
        write.value.length == 0 && write.key.length == CHUNK_KEY_BYTES && key_is_of_long_value(write.key);
    return write.key.length + (deletes_chunk ? VALUE_CHUNK_BYTES : write.value.length);
}
