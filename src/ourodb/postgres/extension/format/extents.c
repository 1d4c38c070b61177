/* Turns the bounds of ranges and networks into unsigned coordinates of 64 or 128 bits. This is a stored format.
 *
 *   integer     the middle plus the number. Also dates, times, intervals, money, oid and pg_lsn
 *   fractional  the middle plus or minus the first 36 digits, of which at least 13 precede the point. Each further digit
 *               before the point adds 9 * 10^35, so that the coordinates have no gaps
 *   network     an IPv4 address times 2^64, or an IPv6 address plus 2^96
 *   any other   its first 16 bytes
 *
 * A bound beyond the coordinates gets the least or the greatest. CLASS_RANGE_BY_START has fractional numbers as
 * integers of 64 bits, in units of 2^-16.
 */

#include "extents.h"

#include <math.h>
#include <sys/socket.h>

#include "utils/builtins.h"
#include "utils/inet.h"
#include "utils/multirangetypes.h"
#include "utils/numeric.h"
#include "utils/timestamp.h"
#include "utils/uuid.h"

enum { BY_START_FRACTION_BITS = 16 };
enum { DIGITS = 36, WHOLE_DIGITS_MIN = 13, WHOLE_DIGITS_MAX = 200 };

/* The numbers with 36 digits: 9 * 10^35. */
static const uint128 DECADE = (uint128)FRACTION_UNIT * INT64CONST(9000000000000);

static const uint128 FIRST_IPV6 = (uint128)1 << 96;

static uint128 of_integer(const BoxColumn *column, int128 number) {
    return extent_middle(column) + Max(PG_INT64_MIN, Min(number, PG_INT64_MAX));
}

/* PostgreSQL sorts NaN above all numbers. */
static uint128 of_scaled_float(const BoxColumn *column, double number) {
    double scaled = floor(ldexp(number, BY_START_FRACTION_BITS));
    if (isnan(scaled) || !FLOAT8_FITS_IN_INT64(scaled)) return scaled < 0 ? 0 : extent_top(column);
    return of_integer(column, (int64)scaled);
}

static uint128 of_digits(const BoxColumn *column, Numeric number) {
    const char *digits = numeric_normalize(number);
    bool is_negative = digits[0] == '-';
    digits += is_negative;
    int whole_digits = strcspn(digits, ".");
    if (numeric_is_nan(number) || numeric_is_inf(number) || whole_digits > WHOLE_DIGITS_MAX)
        return is_negative ? 0 : extent_top(column);
    uint128 amount = 0;
    for (int i = Max(0, WHOLE_DIGITS_MIN - whole_digits); i < DIGITS; i++) {
        digits += *digits == '.';
        amount = 10 * amount + (*digits ? *digits++ - '0' : 0);
    }
    amount += Max(0, whole_digits - WHOLE_DIGITS_MIN) * DECADE;
    return is_negative ? extent_middle(column) - amount : extent_middle(column) + amount;
}

static uint128 of_float(const BoxColumn *column, double number) {
    if (column->class == CLASS_RANGE_BY_START) return of_scaled_float(column, number);
    return of_digits(column, DatumGetNumeric(DirectFunctionCall1(float8_numeric, Float8GetDatum(number))));
}

static uint128 of_numeric(const BoxColumn *column, Datum number) {
    if (column->class != CLASS_RANGE_BY_START) return of_digits(column, DatumGetNumeric(number));
    return of_scaled_float(column, DatumGetFloat8(DirectFunctionCall1(numeric_float8_no_overflow, number)));
}

static uint128 of_bytes(const void *bytes, int length) {
    uint128 number = 0;
    for (int i = 0; i < (int)sizeof number; i++) number = number << 8 | (i < length ? ((const uint8 *)bytes)[i] : 0);
    return number;
}

static uint128 of_string(const text *string) { return of_bytes(VARDATA_ANY(string), VARSIZE_ANY_EXHDR(string)); }

static uint128 of_ipv6(uint128 address) { return Min(address, ~FIRST_IPV6) + FIRST_IPV6; }

/* The operators of inet look at the address behind the mask only to tell equal networks apart. */
static Extent extent_of_network(const inet *network) {
    uint128 address = of_bytes(ip_addr(network), ip_addrsize(network));
    uint128 hosts = ip_bits(network) < 128 ? ~(uint128)0 >> ip_bits(network) : 0;
    if (ip_family(network) == PGSQL_AF_INET)
        return (Extent){(address & ~hosts) >> 96 << 64, (address | hosts) >> 96 << 64};
    return (Extent){of_ipv6(address & ~hosts), of_ipv6(address | hosts)};
}

static int128 integer_of(Oid type, Datum bound) {
    switch (type) {
    case INT2OID: return DatumGetInt16(bound);
    case INT4OID:
    case DATEOID: return DatumGetInt32(bound);
    case OIDOID: return DatumGetObjectId(bound);
    case PG_LSNOID: return DatumGetUInt64(bound);
    case INTERVALOID: {
        const Interval *interval = DatumGetIntervalP(bound);
        return ((int128)interval->month * DAYS_PER_MONTH + interval->day) * USECS_PER_DAY + interval->time;
    }
    default: return DatumGetInt64(bound);
    }
}

/* The coordinate of a bound. For an integer, it can also be that of the number just before it. */
static uint128 of_bound(const BoxColumn *column, Datum bound, bool is_before) {
    switch (column->bound_type) {
    case FLOAT4OID: return of_float(column, DatumGetFloat4(bound));
    case FLOAT8OID: return of_float(column, DatumGetFloat8(bound));
    case NUMERICOID: return of_numeric(column, bound);
    case INETOID:
    case CIDROID: return extent_of_network(DatumGetInetPP(bound)).first;
    case UUIDOID: return of_bytes(DatumGetPointer(bound), UUID_LEN);
    case MACADDROID: return of_bytes(DatumGetPointer(bound), sizeof(macaddr));
    case MACADDR8OID: return of_bytes(DatumGetPointer(bound), sizeof(macaddr8));
    case BYTEAOID:
    case TEXTOID:
    case VARCHAROID: return of_string(DatumGetTextPP(bound));
    default: return of_integer(column, integer_of(column->bound_type, bound) - is_before);
    }
}

static bool find_bounds(Oid type, Datum value, RangeBound *lower, RangeBound *upper) {
    bool is_empty = false;
    if (type == ANYRANGEOID) {
        RangeType *range = DatumGetRangeTypeP(value);
        range_deserialize(lookup_type_cache(RangeTypeGetOid(range), TYPECACHE_RANGE_INFO), range, lower, upper,
                          &is_empty);
    } else if (type == ANYMULTIRANGEOID) {
        MultirangeType *ranges = DatumGetMultirangeTypeP(value);
        if (MultirangeIsEmpty(ranges)) return false;
        TypeCacheEntry *range = lookup_type_cache(MultirangeTypeGetOid(ranges), TYPECACHE_MULTIRANGE_INFO)->rngtype;
        RangeBound inner;
        multirange_get_bounds(range, ranges, 0, lower, &inner);
        multirange_get_bounds(range, ranges, ranges->rangeCount - 1, &inner, upper);
    } else {
        *lower = *upper = (RangeBound){value, .inclusive = true};
    }
    return !is_empty;
}

bool extent_of_value(const BoxColumn *column, Oid type, Datum value, Extent *extent) {
    if (column->class == CLASS_NETWORK) {
        *extent = extent_of_network(DatumGetInetPP(value));
        return true;
    }
    RangeBound lower;
    RangeBound upper;
    *extent = (Extent){0, extent_top(column)};
    if (!find_bounds(type, value, &lower, &upper)) return false;
    if (!OidIsValid(column->bound_type)) return true;
    if (!lower.infinite) extent->first = of_bound(column, lower.val, false);
    if (!upper.infinite) extent->last = of_bound(column, upper.val, !upper.inclusive);
    return true;
}

/* Coordinates of 64 bits are stored as signed numbers. */
Bytes extent_encode(const BoxColumn *column, Extent extent) {
    uint64 narrow[] = {extent.first ^ extent_middle(column), extent.last ^ extent_middle(column)};
    return bytes_copy(CurrentMemoryContext,
                      (Bytes){column->bits == 64 ? (char *)narrow : (char *)&extent, box_bytes(column)});
}

Extent extent_decode(const BoxColumn *column, const char *bytes) {
    Extent wide;
    uint64 narrow[2];
    memcpy(column->bits == 64 ? (void *)narrow : &wide, bytes, box_bytes(column));
    return column->bits == 64 ? (Extent){narrow[0] ^ extent_middle(column), narrow[1] ^ extent_middle(column)} : wide;
}

/* Moves four bits to every other place of a byte. */
static uint8 spread(uint8 bits) { return (bits & 1) | (bits & 2) << 1 | (bits & 4) << 2 | (bits & 8) << 3; }

Bytes extent_corner(const BoxColumn *column, Extent extent) {
    bool is_by_start = column->class == CLASS_RANGE_BY_START;
    int step = is_by_start ? 8 : 4, length = column->bits / step;
    uint8 *corner = palloc(length);
    for (int i = length - 1; i >= 0; i--, extent.first >>= step, extent.last >>= step)
        corner[i] = is_by_start ? (uint8)extent.first : spread(extent.first) << 1 | spread(extent.last);
    return (Bytes){(char *)corner, length};
}
