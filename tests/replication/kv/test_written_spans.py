"""The spans around flushed writes. If this fails, a large commit leaves a stale row cached, or empties the caches."""

from __future__ import annotations

import random

import pytest
from tests.harness.seated import key, space

from ourodb.base import limits
from ourodb.replication.kv.gateway.written_spans import WrittenSpans

PIECES = (b"\0", b"\1", b"a", b"\xff", b"a" * 27, b"\xff" * 54, b"\0" * 55)


def covers(spans: list[tuple[bytes, bytes]], each: bytes) -> bool:
    return any(first <= each < end for first, end in spans)


@pytest.mark.parametrize("most", [1, 2, 7, 128])
def test_a_bounded_number_of_short_spans_covers_every_key(monkeypatch: pytest.MonkeyPatch, most: int) -> None:
    monkeypatch.setattr(limits, "INVALIDATION_SPANS_MAX", most)
    for chance in map(random.Random, range(25)):
        prefixes = [space(number) for number in (254, 255, 256, 300)][: chance.randint(1, 4)]
        written, keys = WrittenSpans(), []
        for _ in range(chance.randint(1, 6)):
            batch = {
                chance.choice(prefixes) + b"".join(chance.choices(PIECES, k=chance.randrange(5)))
                for _ in range(chance.choice((1, 5, 100)))
            }
            written.add(sorted(batch))
            keys += batch
        spans = written.spans()
        bounds = [bound for span in spans for bound in span]
        assert all(covers(spans, each) for each in keys)
        assert not any(covers(spans, space(number)) for number in (253, 257, 301))
        assert bounds == sorted(bounds)
        assert len(spans) <= max(most, len(prefixes))
        assert max(map(len, bounds)) <= limits.INVALIDATION_BOUND_BYTES


@pytest.mark.parametrize("batch", [1, 700, 4096])
def test_the_widest_gaps_stay_out(batch: int) -> None:
    """A table loses its oldest rows, and gets new ones. One row between them changes too."""
    keys = [key(number) for number in (*range(0, 3_000, 2), 20_000, *range(50_000, 53_000, 2))]
    written = WrittenSpans()
    for at in range(0, len(keys), batch):
        written.add(keys[at : at + batch])
    spans = written.spans()
    assert all(covers(spans, each) for each in keys[::50])
    assert not any(covers(spans, key(number)) for number in (3_000, 19_999, 20_001, 49_999, 53_000))
