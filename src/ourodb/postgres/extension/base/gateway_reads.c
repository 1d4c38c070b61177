/* Sends GET and SCAN, and decodes their rows. */

#include "gateway_reads.h"

#include "utils/timestamp.h"

static int flags_of(Moment moment) { return moment_is_past(moment) ? FLAG_PAST : 0; }

int gateway_get_some(Connection connection, Moment *moment, Pair *pairs, int count) {
    Assert(count > 0);
    moment_resolve(moment);
    Line *line = connection_line(connection);
    line_add_request(line, (Request){.verb = VERB_GET, .flags = flags_of(*moment), .moment = *moment}, pairs,
                     Min(count, BATCH_KEYS_MAX));
    Answer answer = answer_accepted(line_await(line));
    int filled = 0;
    while (filled < count && has_cells(&answer)) pairs[filled++].value = take_cell(&answer);
    Assert(!has_cells(&answer));
    return filled;
}

void gateway_get(Connection connection, Moment *moment, Pair *pairs, int count) {
    for (int filled = 0; filled < count;)
        filled += gateway_get_some(connection, moment, pairs + filled, count - filled);
}

static Scanned take_scanned(Answer answer, bool is_backward, int count_max, Bytes end) {
    int room = Min(count_max, answer.cells.len / (2 * (int)sizeof(int32)));
    Scanned scanned = {palloc_array(Pair, room), 0, end};
    while (has_cells(&answer)) {
        __builtin_prefetch(answer.cells.data + answer.cells.cursor + STREAM_AHEAD_BYTES);
        Bytes key = take_cell(&answer);
        if (answer.flags & FLAG_MORE && !has_cells(&answer)) return (Scanned){scanned.pairs, scanned.count, key};
        if (scanned.count == room) elog(ERROR, "an answer of the gateway has too many rows");
        Assert(key.data);
        Assert(scanned.count == 0 || (bytes_compare(scanned.pairs[scanned.count - 1].key, key) > 0) == is_backward);
        scanned.pairs[scanned.count++] = (Pair){key, take_cell(&answer)};
    }
    Assert(!(answer.flags & FLAG_MORE));
    return scanned;
}

static Scanned scan_spans(Connection connection, Moment *moment, const Span *spans, int count, int flags,
                          int count_max) {
    Assert(count > 0 && count_max > 0);
    moment_resolve(moment);
    Line *line = connection_line(connection);
    bool is_backward = flags & FLAG_BACKWARD;
    Request request = {.verb = VERB_SCAN, .flags = flags | flags_of(*moment), .rows_max = count_max, .moment = *moment};
    for (int i = 0; i < count; i++)
        request.cell_bytes += 2 * sizeof(int32) + spans[i].first.length + spans[i].end.length;
    line_add_head(line, request);
    for (int i = 0; i < count; i++) {
        Span span = spans[is_backward ? count - 1 - i : i];
        line_add_pairs(line, &(Pair){span.first, span.end}, 1);
    }
    Answer answer = answer_accepted(line_await(line));
    return take_scanned(answer, is_backward, count_max, is_backward ? spans[count - 1].first : spans[count - 1].end);
}

Scanned gateway_scan_spans(Connection connection, Moment *moment, const Span *spans, int count, bool is_backward,
                           int count_max) {
    return scan_spans(connection, moment, spans, count, is_backward ? FLAG_BACKWARD : 0, count_max);
}

/* Takes the answer for the next part of a request with FLAG_EACH. False: that part wasn't read. */
static bool take_part(Answer *answer, Answer *part) {
    Bytes cell = has_cells(answer) ? take_cell(answer) : NO_BYTES;
    if (!cell.data) return false;
    *part = (Answer){.flags = cell.data[0]};
    initReadOnlyStringInfo(&part->cells, (char *)cell.data + 1, cell.length - 1);
    return true;
}

int gateway_get_parts(Moment moment, Pair *pairs, int count) {
    Assert(!moment_is_open(moment) && 0 < count && count <= BATCH_CLAIMS_MAX);
    int part_count = (count - 1) / BATCH_KEYS_MAX + 1;
    int part_keys = (count - 1) / part_count + 1;
    Line *line = connection_line(CONNECTION_MAIN);
    Request request = {.verb = VERB_GET, .mode = part_count, .flags = FLAG_EACH | flags_of(moment), .moment = moment};
    line_add_request(line, request, pairs, count);
    Answer answer = answer_accepted(line_await(line));
    int filled = 0;
    for (int first = 0; first < count; first += part_keys) {
        Answer part;
        if (!take_part(&answer, &part)) continue;
        for (int at = first; at < Min(first + part_keys, count) && has_cells(&part); at++)
            pairs[filled++] = (Pair){pairs[at].key, take_cell(&part)};
    }
    return filled;
}

static Scanned *scan_parts(Moment moment, const Span *spans, int part_count, int part_spans, bool is_backward,
                           int count_max) {
    Assert(!moment_is_open(moment) && (part_spans == 1 || (!is_backward && part_count <= PG_UINT8_MAX)));
    int count = part_count * part_spans;
    Pair *bounds = palloc_array(Pair, count);
    for (int i = 0; i < count; i++) bounds[i] = (Pair){spans[i].first, spans[i].end};
    Line *line = connection_line(CONNECTION_MAIN);
    Request request = {
        .verb = VERB_SCAN, .mode = part_spans > 1 ? part_count : 0, .rows_max = count_max, .moment = moment};
    request.flags = FLAG_EACH | flags_of(moment) | (is_backward ? FLAG_BACKWARD : 0);
    request.cell_bytes = size_of_pairs(bounds, count);
    line_add_head(line, request);
    line_add_pairs(line, bounds, count);
    Answer answer = answer_accepted(line_await(line));
    Scanned *scanned = palloc0_array(Scanned, part_count);
    for (int i = 0; i < part_count; i++) {
        Answer part;
        Span last = spans[(i + 1) * part_spans - 1];
        if (take_part(&answer, &part))
            scanned[i] = take_scanned(part, is_backward, count_max, is_backward ? last.first : last.end);
    }
    return scanned;
}

Scanned *gateway_scan_each(Moment moment, const Span *spans, int count, bool is_backward, int count_max) {
    return scan_parts(moment, spans, count, 1, is_backward, count_max);
}

Scanned *gateway_scan_parts(Moment moment, const Span *spans, int part_count, int part_spans, int count_max) {
    return scan_parts(moment, spans, part_count, part_spans, false, count_max);
}

Scanned gateway_scan_timed(const Span *spans, int count, bool is_backward, int count_max) {
    int flags = FLAG_WITH_TIMES | (is_backward ? FLAG_BACKWARD : 0);
    return scan_spans(CONNECTION_MAIN, &(Moment){MOMENT_NEWEST}, spans, count, flags, count_max);
}

Scanned gateway_try_scan(Moment moment, Span span, int flags, int count_max) {
    Line *line = connection_line(CONNECTION_MAIN);
    Request request = {.verb = VERB_SCAN, .flags = FLAG_NO_WAIT | flags, .rows_max = count_max, .moment = moment};
    line_add_request(line, request, (Pair[]){{.key = span.first}, {.key = span.end}}, 2);
    Answer answer = line_await(line);
    bool is_backward = flags & FLAG_BACKWARD;
    Bytes end = is_backward ? span.first : span.end;
    return answer.status != ANSWER_OK ? (Scanned){0} : take_scanned(answer, is_backward, count_max, end);
}

/* An extra gateway refuses the moments from before its start, and only an answer tells when that was. */
void gateway_choose_for(Moment moment, Span span) {
    if (connection_open(CONNECTION_MAIN)->is_extra && !gateway_try_scan(moment, span, 0, 1).reached.data)
        connection_leave_extra();
}

int gateway_scan(Connection connection, Moment *moment, Span *span, bool is_backward, int count_max, Pair **pairs) {
    return scanned_take(gateway_scan_spans(connection, moment, span, 1, is_backward, count_max), span, is_backward,
                        pairs);
}
