"""The workload ``unprepared``: that of ``kv``, with the values as literals in statements that the server must parse.

An insert's payload holds its version, so no two inserts have the same text.
"""

from __future__ import annotations

from dataclasses import replace

from ourodb.cli.bench import workload
from ourodb.cli.bench.options import Options
from ourodb.cli.bench.workload import INSERT, READ, Operation, Statements, Workload, column_slices
from ourodb.cql.wire.client_messages import encode_parameters
from ourodb.cql.wire.primitives import write_long_string
from ourodb.cql.wire.requests import QueryParameters


def statements_of(options: Options) -> Statements:
    """Return the schema of ``kv``, and nothing to prepare."""
    return workload.statements_of(replace(options, workload="kv"))._replace(by_kind={})


class Literals(Workload):
    """Generates one process's statements, as bodies of QUERY."""

    def __init__(self, options: Options, process: int) -> None:
        super().__init__(options, process)
        texts = workload.statements_of(replace(options, workload="kv", reads=0.5)).by_kind
        self._insert = texts[INSERT].replace("?", "%d", 1).replace("?", "0x%s")
        self._read = texts[READ].replace("?", "%d")
        self._pieces = column_slices(options)
        parameters = QueryParameters(options.consistency_code, False, [])
        self._parameters = encode_parameters(options.protocol, parameters)

    def draw(self, count: int) -> list[Operation]:
        """The next operations of the measured load; see ``Source``."""
        reads, chance = self._options.reads, self._chance
        return [
            (READ, key, self._query(self._read % key)) if chance() < reads else self.insert(key)
            for key in self._keys.draw(count)
        ]

    def insert(self, key: int) -> Operation:
        """Return the insert of one row, with a new version."""
        self._version += 1
        payload = self.payloads.make(key, self._version)
        return INSERT, key, self._query(self._insert % (key, *[payload[at].hex() for at in self._pieces]))

    def _query(self, text: str) -> bytes:
        return write_long_string(text) + self._parameters
