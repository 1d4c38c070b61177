"""Messages of the native protocol that only tests write or read."""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy

from ourodb.base.time_slices import finish
from ourodb.cql.wire.client_messages import encode_parameters
from ourodb.cql.wire.primitives import (
    Reader,
    pack_short,
    write_long_string,
    write_short_bytes,
    write_string_list,
    write_value,
)
from ourodb.cql.wire.requests import BatchRequest, decoding_batch


def encode_register(event_types: Sequence[str]) -> bytes:
    """Body of REGISTER."""
    return write_string_list(event_types)


def encode_batch(version: int, batch: BatchRequest) -> bytes:
    """Body of BATCH; the values of ``batch.parameters`` are left out."""
    parts = [bytes((batch.kind,)), pack_short(len(batch.statements))]
    for statement in batch.statements:
        if statement.statement_id is not None:
            parts += (b"\x01", write_short_bytes(statement.statement_id))
        else:
            assert statement.statement is not None
            parts += (b"\x00", write_long_string(statement.statement))
        parts.append(pack_short(len(statement.values)))
        parts += map(write_value, statement.values)
    parameters = copy(batch.parameters)
    parameters.values = []
    parts.append(encode_parameters(version, parameters))
    return b"".join(parts)


def error_code(body: bytes) -> int:
    """Code of an ERROR without prefix (its header's flags were 0)."""
    return Reader(body).int32()


def decode_batch(version: int, body: bytes) -> BatchRequest:
    """BATCH, at once; see ``decoding_batch``."""
    return finish(decoding_batch(version, body))
