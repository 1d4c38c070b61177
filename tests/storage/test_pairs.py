"""The loops over keys and records, in Python and in C. If these fail, a compiled node skips rows, misses damage on its
disk, or has other digests than a node that isn't compiled.
"""

from __future__ import annotations

from random import Random

import pytest
from rocksdict import Options, Rdict
from tests.harness.native import twins
from tests.query.plan.random_rows import random_partition, random_writes
from tests.storage.tables import PLAIN

from ourodb.errors import StoreDamaged
from ourodb.storage.records.keys import TableKeys

pytestmark = pytest.mark.slow


def seek(iterator, key: bytes) -> None:
    iterator.seek(key)


def test_a_scan_seeks_late_keeps_its_pairs_apart_and_reports_its_end_once(tmp_path) -> None:
    engine = Rdict(str(tmp_path), Options(raw_mode=True))
    stored = [(bytes([number]), bytes(number)) for number in range(9)]
    for key, value in stored:
        engine[key] = value

    def damaged(iterator, end: bytes) -> None:
        raise StoreDamaged(end.decode())

    for module in twins("ourodb.storage.engine.pairs"):
        iterator, ends = engine.iter(), []
        pairs = module.forward(iterator, b"\x02", b"z", seek, lambda *given, ends=ends: ends.append(given))
        assert not iterator.valid()
        assert (list(pairs), list(pairs), ends) == (stored[2:], [], [(iterator, b"z")])
        pairs = module.forward(iterator, b"\x07", b"z", seek, damaged)
        assert [next(pairs)[0], next(pairs)[1]] == [b"\x07", bytes(8)]
        with pytest.raises(StoreDamaged, match="z"):
            module.take((b"", b""), pairs, b"", 9, 99, [])
        assert next(pairs, None) is None


def test_each_key_gets_its_record() -> None:
    for module in twins("ourodb.storage.engine.pairs"):
        target = {}
        module.put_each(target, [b"a", b"b"], [b"1", b"2"])
        assert target == {b"a": b"1", b"b": b"2"}
        with pytest.raises(ValueError, match=r"one record|shorter"):
            module.put_each(target, [b"a"], [])
        with pytest.raises(TypeError):
            module.put_each((), [b"a"], [b"1"])


def test_c_takes_and_joins_as_python_does() -> None:
    draw, keys, plain = Random(1), TableKeys(PLAIN), 0
    for _ in range(200):
        mutations = random_writes(draw, keys, random_partition(draw, PLAIN), 3)
        writes = [write for mutation in mutations for write in mutation.writes]
        stored = [(draw.choice([b"ab", b"ab", b"ab", b"a"]) + suffix, record) for suffix, record in writes]
        most, room, length = draw.randrange(4), draw.choice([0, 90, 999]), draw.choice([0, 17, 99, 99, 99])
        found = []
        for module in twins("ourodb.storage.engine.pairs"):
            pairs, taken = iter(stored), []
            result = module.take(next(pairs), pairs, b"ab", most, room, taken)
            joined = module.joined_if_plain([(suffix, record[:length]) for suffix, record in writes])
            found.append((result, taken, list(pairs), joined))
        assert found[0] == found[1]
        assert taken == writes[: len(taken)]
        plain += joined is not None
    assert 20 < plain < 180
