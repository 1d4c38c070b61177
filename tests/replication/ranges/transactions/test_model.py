"""Random transactions beside a plain model: the same results, warnings, causes of refusal, and rows afterwards.

If this fails, a transaction is acknowledged but does something else than its text says, or is refused without cause.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from random import Random
from typing import Any

import pytest
from tests.harness.variants import sampled
from tests.replication.ranges.transactions.client import Client, decode
from tests.replication.ranges.transactions.grammar import FEW_ROWS, KEYS, LARGE, TYPES, Drawn, Grammar
from tests.replication.ranges.transactions.model import STATICS, Refusal, Select, Table, Where

from ourodb.base import limits
from ourodb.errors import InvalidRequest


class Comparison:
    """Three new tables, in OuroDB and in the model. One partition begins with ``size`` rows."""

    def __init__(self, client: Client, seed: int, size: int) -> None:
        self._client = client
        self._seed = seed
        self._size = size
        self._chance = Random(seed)
        self._tables = [
            self._create("szvwtlemu", "ASC"),
            self._create("svwt", "DESC"),
            self._create("vwtlm", ""),
        ]
        flat = self._tables[2].name
        client.ints(f"CREATE INDEX ON {self._tables[0].name} (w)")
        client.ints(
            f"CREATE MATERIALIZED VIEW {flat}_by_w AS SELECT k, w FROM {flat}"
            " WHERE k IS NOT NULL AND w IS NOT NULL PRIMARY KEY (w, k)"
        )
        large = self._tables[seed % 2]
        client.fill(large.name, LARGE, range(size))
        large.partition(LARGE).rows = {c: {"v": 1} for c in range(size)}
        self._grammar = Grammar(self._chance, self._tables, f"{flat}_by_w", size)

    def run(self, count: int, rows_every: int = 1) -> Counter[str]:
        """Compare so many transactions, and count how they have ended. The changed rows may be compared less often."""
        changed: dict[tuple[Table, int], None] = {}
        ends: Counter[str] = Counter()
        for number in range(count):
            drawn = self._grammar.draw()
            try:
                ends[self._compare(drawn)] += 1
                for change in drawn.transaction.changes:
                    changed.update({(change.where.table, key): None for key in change.where.keys})
                while changed and not number % rows_every:
                    (table, key), _ = changed.popitem()
                    is_large = len(table.partition(key).rows) > FEW_ROWS
                    self._compare_rows(Where(table, [key], self._grammar.rows if is_large else None))
            except AssertionError as error:
                error.add_note(
                    f"seed {self._seed}, size {self._size}, number {number}:\n{drawn.text}\n{drawn.values}"
                )
                raise
        for table in self._tables:
            self._compare_rows(Where(table, list(KEYS), None))
        return ends

    def _create(self, columns: str, order: str) -> Table:
        listed = ", ".join(f"{each} {TYPES[each]}{' static' * (each in STATICS)}" for each in columns)
        key = (
            f"c int, PRIMARY KEY (k, c)) WITH CLUSTERING ORDER BY (c {order})"
            if order
            else "PRIMARY KEY (k))"
        )
        return Table(self._client.table(f"(k int, {listed}, {key}"), columns, bool(order), order == "DESC")

    def _compare(self, drawn: Drawn) -> str:
        response = self._client.ask(drawn.text, drawn.values, is_prepared=self._chance.random() < 0.1)
        if isinstance(response, InvalidRequest) and "too many, or too large" in str(response):
            selects = [*drawn.transaction.lets.values(), drawn.transaction.select]
            assert sum(_rows_scanned(each) for each in selects if each) > limits.CAS_READ_KEYS_MAX
            return "too large"
        try:
            result, null_sums = drawn.transaction.run()
        except Refusal as refusal:
            causes = "|".join(refusal.args)
        else:
            assert _decoded(response, drawn.types) == result
            assert {warning.split()[0] for warning in self._client.warnings} == null_sums
            return "warned" if null_sums else "done"
        assert isinstance(response, InvalidRequest), causes
        assert re.search(causes, str(response))
        return "refused"

    def _compare_rows(self, where: Where) -> None:
        columns = "kc"[: 1 + where.table.is_clustered] + where.table.columns
        text = f"SELECT {', '.join(columns)} FROM {where.table.name} WHERE k = ?"
        if where.rows is not None:
            text += f" AND c IN {tuple(where.rows)}"
        for key in sorted(set(where.keys)):
            found = _decoded(self._client.ask(text, [key]), [TYPES[column] for column in columns])
            rows = Select(Where(where.table, [key], where.rows), columns).run()
            assert found == [[row.get(column) for column in columns] for row in rows]


def _rows_scanned(select: Select) -> int:
    """The rows that a SELECT may have to read without a bound."""
    is_bounded = select.limit is not None and select.wanted is None
    return 0 if is_bounded else len(Select(select.where, "").run())


def _decoded(response: Any, types: list[str]) -> list[list[Any]]:
    assert not isinstance(response, Exception)
    rows = [] if response is None else response.rows
    return [[decode(kind, cell) for kind, cell in zip(types, row, strict=True)] for row in rows]


@pytest.fixture(scope="module")
def client() -> Client:
    return Client()


def test_transactions_agree_with_the_model(client: Client) -> None:
    assert Comparison(client, 0, 3).run(300).keys() == {"done", "warned", "refused"}


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled([1, 2], usual=[1]))
def test_they_agree_where_each_read_takes_several_chunks(
    client: Client, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CHUNK_KEYS_PER_PASS", 1 + seed)
    assert Comparison(client, seed, 12).run(150)["done"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "size"), sampled([(3, 1), (4, 1_023), (5, 1_025), (6, 5_001), (7, 100_000)], usual=[(5, 1_025)])
)
def test_they_agree_in_partitions_of_any_size(client: Client, seed: int, size: int) -> None:
    assert Comparison(client, seed, size).run(300)["done"]


@pytest.mark.soak
@pytest.mark.timeout(1_800)
def test_twenty_thousand_agree(client: Client) -> None:
    chance, ends = Random(int(os.environ.get("OURO_SEED", "0"))), Counter[str]()
    for size in [*(1, 2, 3, 10, 30) * 7, 1_023, 1_025, 1_500, 5_001, 100_000]:
        ends += Comparison(client, chance.getrandbits(32), size).run(500, rows_every=10)
        client.ring.seen.clear()
    assert ends.total() == 20_000
    assert ends["done"] > ends["refused"] > 0
