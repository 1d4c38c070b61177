"""What a gateway tells the last leader of a command about its statements (``Command.program``)."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ourodb.query.analysis.functions.user import KnownCall


class Statements(msgspec.Struct, array_like=True, gc=False, tag=0):
    """Conditional statements, statements that read a list, or a transaction.

    Attributes:
        sources: each text once, with the keyspace for names that have none.
        runs: the number of a text, and the values bound to it; False stands for one that isn't set.
        timestamp_us, keyspace, version: as of ``ExecuteOptions``.
        now_s: the client's own time, by which rows expire; 0: the leader's time counts.
        draws: as of ``Draws.known``.
        calls: as of ``Calls.known``.
        in_batch: the client sent a batch, whose conditions are answered with more columns.
        metadata_id: of a transaction's result, as the gateway knows it.
        rows: (position, clustering key) of each key of a transaction of single rows.
        is_part: the statements name more partitions than the command has; other commands change those.
    """

    sources: Sequence[tuple[str, str | None]]
    runs: Sequence[tuple[int, Sequence[bytes | bool | None]]]
    timestamp_us: int
    keyspace: str | None
    version: int
    now_s: int
    draws: dict[tuple[int, int], bytes]
    calls: tuple[str, Sequence[KnownCall]] | None
    in_batch: bool = False
    metadata_id: bytes = b""
    rows: Sequence[tuple[bytes, bytes]] = ()
    is_part: bool = False


class Increments(msgspec.Struct, array_like=True, tag=1):
    """Of the counters in one partition of one table.

    Attributes:
        deltas: the clustering values (None: the static row), the column's id, and what is added.
        deletion: the encoded mutation that deletes other counters of the partition at the same time, if any.
    """

    incarnation: int
    deltas: Sequence[tuple[tuple[bytes, ...] | None, int, int]]
    deletion: bytes = b""


encode = msgspec.msgpack.Encoder().encode
decode = msgspec.msgpack.Decoder(Statements | Increments).decode
