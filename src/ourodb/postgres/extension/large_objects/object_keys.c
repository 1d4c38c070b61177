/* Builds and reads the keys and values of large objects. object_keys.h has the format. */

#include "object_keys.h"

#include "varatt.h"

#include "miscadmin.h"
#include "storage/large_object.h"
#include "utils/array.h"

/* A zero behind the space would make a key that of a long value (keys.c). */
#define KEY_START ((Bytes){"\x02", 1})
/* A page may be empty, but an empty value would be a deletion. */
#define PAGE_START ((Bytes){"", 1})

enum { FIRST_NUMBER_AT = SPACE_BYTES + 1 };

static Bytes with_number(Bytes prefix, uint32 number) {
    return bytes_join(prefix, (Bytes){(char *)&(uint32){pg_hton32(number)}, sizeof number});
}

Bytes object_key_in(Oid database, Oid space, Oid first) {
    return with_number(bytes_join(space_of(database, space), KEY_START), first);
}

Bytes object_key(Oid object) { return object_key_in(MyDatabaseId, LargeObjectMetadataRelationId, object); }

Bytes object_page_key(Oid object, uint32 page) {
    return with_number(object_key_in(MyDatabaseId, LargeObjectRelationId, object), page);
}

Bytes object_role_key(Oid role, Oid object) {
    return with_number(object_key_in(MyDatabaseId, SharedDependRelationId, role), object);
}

static uint32 number_at(Bytes key, int offset) {
    uint32 number;
    bytes_require(key, offset + sizeof number, "key of a large object");
    memcpy(&number, key.data + offset, sizeof number);
    return pg_ntoh32(number);
}

Oid object_key_first(Bytes key) { return number_at(key, FIRST_NUMBER_AT); }

uint32 object_key_second(Bytes key) { return number_at(key, FIRST_NUMBER_AT + sizeof(Oid)); }

Bytes object_encode(LargeObject object) {
    if (!OidIsValid(object.owner)) return NO_BYTES;
    Bytes acl = object.acl ? (Bytes){(char *)object.acl, VARSIZE(object.acl)} : (Bytes){"", 0};
    return bytes_join((Bytes){(char *)&object.owner, sizeof object.owner}, acl);
}

LargeObject object_decode(Oid oid, Bytes value) {
    LargeObject object = {.oid = oid};
    if (value.length == 0) return object;
    bytes_require(value, sizeof object.owner, "large object");
    memcpy(&object.owner, value.data, sizeof object.owner);
    Bytes acl = bytes_from(value, sizeof object.owner);
    if (acl.length == 0) return object;
    bytes_require(acl, sizeof(ArrayType), "ACL");
    object.acl = (Acl *)bytes_copy(CurrentMemoryContext, acl).data;
    bytes_require(acl, VARSIZE(object.acl), "ACL");
    return object;
}

Bytes object_page_encode(Bytes content) {
    Assert(content.length <= LOBLKSIZE);
    return bytes_join(PAGE_START, content);
}

Bytes object_page_decode(Bytes value) {
    if (value.length == 0) return (Bytes){"", 0};
    if (value.length > PAGE_START.length + LOBLKSIZE)
        elog(ERROR, "a stored page of a large object has %d bytes", value.length);
    return bytes_from(value, PAGE_START.length);
}
