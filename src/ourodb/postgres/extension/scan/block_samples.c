/* Sends SAMPLE, and turns its answers into searches. */

#include "block_samples.h"

#include <math.h>

#include "../format/rows.h"
#include "../transaction/buffer.h"
#include "../transaction/row_counts.h"

#include "miscadmin.h"

static Answer ask_for_blocks(Span *rest, double fraction, pg_prng_state *random) {
    CHECK_FOR_INTERRUPTS();
    Line *line = connection_line(CONNECTION_MAIN);
    Request request = {.verb = VERB_SAMPLE, .seed = pg_prng_uint32(random)};
    request.fraction = ldexp(fraction, FRACTION_BITS);
    line_add_request(line, request, (Pair[]){{.key = rest->first}, {.key = rest->end}}, 2);
    Answer answer = answer_accepted(line_await(line));
    rest->first = take_cell(&answer);
    if (!rest->first.data) elog(ERROR, "a sample of the gateway lacks its end");
    return answer;
}

double blocks_count(Relation table) {
    double count = 0;
    for (Span rest = *search_under(relation_space(table)).spans; !span_is_empty(rest);)
        count += ask_for_blocks(&rest, 0, &pg_global_prng_state).blocks;
    return count;
}

BlockSample blocks_sample(Span *rest, double fraction, pg_prng_state *random) {
    Bytes first = rest->first;
    Answer answer = ask_for_blocks(rest, fraction, random);
    Search search = {.spans = palloc_array(Span, 1 + answer.cells.len / (2 * SPACE_BYTES))};
    while (has_cells(&answer)) {
        search.spans[search.count].first = take_cell(&answer);
        search.spans[search.count++].end = take_cell(&answer);
    }
    if (answer.blocks > 0) return (BlockSample){search, 1};
    search.spans[search.count++] = (Span){first, rest->first};
    return (BlockSample){search, fraction};
}

typedef struct {
    Bytes first;
    double fraction;
    Bytes reached;
    pg_prng_state random; /* As the question has left it. */
    BlockSample sample;
} BlockAnswer;

static BlockAnswer *find_answer(BlockAnswers *answers, Span rest, double fraction, pg_prng_state random) {
    foreach_ptr(BlockAnswer, answer, answers->answers) {
        if (answer->fraction == fraction && bytes_equal(answer->first, rest.first)) return answer;
    }
    MemoryContext caller = MemoryContextSwitchTo(answers->memory);
    rest = span_copy(answers->memory, rest);
    BlockAnswer *answer = palloc_object(BlockAnswer);
    *answer = (BlockAnswer){rest.first, fraction, .random = random};
    answer->sample = blocks_sample(&rest, fraction, &answer->random);
    answer->reached = rest.first;
    answers->answers = lappend(answers->answers, answer);
    MemoryContextSwitchTo(caller);
    return answer;
}

BlockSample blocks_sample_again(BlockAnswers *answers, Span *rest, double fraction, pg_prng_state *random) {
    BlockAnswer *answer = find_answer(answers, *rest, fraction, *random);
    rest->first = answer->reached;
    *random = answer->random;
    return answer->sample;
}

bool block_sample_keeps_row(const BlockSample *sample, pg_prng_state *random) {
    return sample->row_fraction == 1 || pg_prng_double(random) < sample->row_fraction;
}

bool blocks_cover(Relation table) {
    if (space_is_private(buffer_space(relation_space(table)))) return false;
    return row_counts_of_transaction(table).changed * SAMPLE_WRITTEN_PARTS <= row_counts_estimate(table);
}
