"""Checked spans beside a set of keys. If this fails, a serializable commit skips keys that nobody has checked."""

from __future__ import annotations

import random

import pytest

from ourodb.base import limits
from ourodb.storage.write.checked_spans import CheckedSpans, Checks


def key(number: int) -> bytes:
    return bytes([number])


@pytest.mark.parametrize("seed", range(20))
def test_spans_hold_exactly_the_added_keys(seed: int) -> None:
    draw, spans, model = random.Random(seed), CheckedSpans(1), set()
    for _ in range(12):
        start = draw.randrange(60)
        end = start + draw.randrange(8)
        spans.add(key(start), key(end))
        model |= set(range(start, end))
        assert spans.bounds == sorted(set(spans.bounds))
        for _ in range(30):
            start, end = sorted(draw.sample(range(70), 2))
            gaps = [each for low, high in spans.gaps(key(start), key(end)) for each in range(low[0], high[0])]
            assert gaps == sorted(set(range(start, end)) - model)
            written = sorted(draw.sample(range(70), draw.randrange(4)))
            assert spans.has_any([key(each) for each in written]) == (not model.isdisjoint(written))


def test_only_a_later_write_is_a_change() -> None:
    checks = Checks()
    spans = checks.use(b"job", 100, 1)
    spans.add(key(1), key(3))
    checks.note_written([key(2)], 100)
    assert not spans.has_changed
    checks.note_written([key(2)], 101)
    assert spans.has_changed


def test_a_long_check_outlasts_many_short_ones_and_then_expires() -> None:
    checks = Checks()
    checks.use(b"job", 1, 3)
    for number in range(2 * limits.CHECKS_KEPT_MAX):
        checks.use(key(number), 1, 2)
    assert len(checks.by_id) == limits.CHECKS_KEPT_MAX
    checks.tick()
    checks.tick()
    assert list(checks.by_id) == [b"job"]
    checks.tick()
    assert not checks.by_id
