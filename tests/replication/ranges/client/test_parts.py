"""What is told of a write that is carried out in parts.

If this fails, drivers repeat what has taken place already, or a write that is too large brings a leader down.
"""

from __future__ import annotations

import pytest

from ourodb.base import limits
from ourodb.errors import InvalidRequest, Overloaded, RequestError, ServerError, WriteTimeout
from ourodb.replication.ranges.client.parts import (
    CHANGE_BYTES,
    Parts,
    check_size,
    leaderless,
    split_into_parts,
    unknown,
)
from ourodb.storage.records.mutation import Mutation, encoded_bytes

LEVEL = 4
UNDONE = [leaderless(LEVEL), Overloaded("full"), ServerError("a fault"), InvalidRequest("too large")]


def told(*outcomes: RequestError | None) -> RequestError | None:
    answers: list[RequestError | None] = []
    parts = Parts(len(outcomes), LEVEL, answers.append)
    for outcome in outcomes:
        assert not answers, "the client is told when nothing is under way any more"
        parts(outcome)
    (answer,) = answers
    return answer


@pytest.mark.parametrize("error", UNDONE, ids=lambda error: type(error).__name__)
def test_nothing_was_done_only_if_that_is_true_of_all_parts(error: RequestError) -> None:
    assert told(None, None) is None
    assert told(error, error) is error
    for outcomes in ((None, error), (error, None), (error, unknown(LEVEL)), (unknown(LEVEL), error)):
        answer = told(*outcomes)
        assert isinstance(answer, WriteTimeout)
        assert answer.write_type == "CAS"


def test_what_needs_not_take_place_together_is_cut() -> None:
    sizes = [100, CHANGE_BYTES // 2, CHANGE_BYTES // 2, 5, limits.LED_CHANGE_BYTES_MAX - 100, 7]
    mutations = [Mutation(1, b"position", [(b"row", bytes(size))]) for size in sizes]
    assert all(encoded_bytes(mutation) == len(mutation.encode()) for mutation in mutations)
    parts = split_into_parts(mutations)
    assert [mutation for part in parts for mutation in part] == mutations
    assert [len(part) for part in parts] == [2, 2, 1, 1]
    for part in parts:
        check_size(part)


def test_what_is_larger_than_an_entry_is_refused() -> None:
    half = Mutation(1, b"position", [(b"a", bytes(limits.LED_CHANGE_BYTES_MAX // 2)), (b"b", b"more")])
    assert encoded_bytes(half) == len(half.encode())
    with pytest.raises(InvalidRequest, match="Cannot write"):
        check_size((half, half))
    whole = Mutation(1, b"position", [(b"a", bytes(limits.LED_CHANGE_BYTES_MAX))])
    with pytest.raises(InvalidRequest, match="Cannot write"):
        split_into_parts((half, whole))
