"""The messages between a node and its SQL process, in both directions: ``u32 length | u64 number | msgpack``.

The length is that of the msgpack; a response has the number of its request.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import Final

import msgspec

from ourodb.errors import RequestError

HEAD: Final = struct.Struct(">IQ")

NODE: Final = "ourodb"
"""The user name of the ring's own processes; their password is derived from the cluster's secret."""
DRIVER_NAME: Final = "OuroDB joins"
"""The process's driver name, by which nodes know not to send its own queries back to it, and how to page them."""
PASSWORD: Final = "OURODB_NODE_PASSWORD"
"""The environment variable that holds that password."""
HATCH: Final = "OURODB_NODE_HATCH"
"""The variable with the number of the socket by which the process reaches a node that speaks TLS
(``server.net.engine``)."""


class Ask(IntEnum):
    """The kinds of request."""

    PREPARE = 0
    """Describe a statement's markers and columns."""
    RUN = 1
    """Run a statement, and return its first page."""
    PAGE = 2
    """Return the next page."""
    CANCEL = 3
    """Stop a statement whose client is gone or has timed out; this request has no response of its own."""


class Question(msgspec.Struct, array_like=True):
    """A node's request.

    Attributes:
        keyspace: for unqualified names.
        epoch: the node's schema epoch.
        values: the bound values.
        names: the markers that the values belong to; empty: they are positional.
        page_rows: 0: all at once.
        state: the paging state of a PAGE.
        led: keyspaces with leaders that the text may name.
        at_ms: these are read as of the end of this millisecond; 0: at no particular time.
        role: the role whose permissions apply; empty: all permissions.
    """

    ask: int
    text: str = ""
    keyspace: str = ""
    epoch: int = 0
    values: Sequence[bytes | None] = ()
    names: Sequence[str] = ()
    consistency: int = 1
    page_rows: int = 0
    state: bytes = b""
    led: Sequence[str] = ()
    at_ms: int = 0
    role: str = ""


class Answer(msgspec.Struct, array_like=True):
    """The process's response.

    Attributes:
        error: the message if the request failed; ``code`` is its native protocol code.
        is_understood: the statement is valid SQL, so an error comes from running it.
        variables: (name, CQL type) of each marker.
        columns: (name, [option] of its type) of the result.
        rows: encoded.
        state: the paging state; empty on the last page.
        tables: (keyspace, name) of the tables that it reads, for the permission check.
    """

    error: str = ""
    code: int = 0
    variables: Sequence[tuple[str, str]] = ()
    columns: Sequence[tuple[str, bytes]] = ()
    rows: Sequence[bytes] = ()
    state: bytes = b""
    tables: Sequence[tuple[str, str]] = ()
    is_understood: bool = True


class NotUnderstood(RequestError):
    """A statement isn't SQL, or names something that doesn't exist.

    Attributes:
        error: the error for the client.
    """

    def __init__(self, error: RequestError) -> None:
        super().__init__(error.message)
        self.error = error


encode = msgspec.msgpack.Encoder().encode
decode_question = msgspec.msgpack.Decoder(Question).decode
decode_answer = msgspec.msgpack.Decoder(Answer).decode


def too_long(seconds: float) -> str:
    """Return the message for a statement that has timed out."""
    return f"The statement takes longer than {seconds:g} s (--joins-seconds): name keys, or conditions"


def framed(number: int, body: bytes) -> bytes:
    """Put the length and number in front of a message's body."""
    return HEAD.pack(len(body), number) + body


LISTENING: Final = (1 << 64) - 1
"""The number of the process's first message, which says that it is ready; no request has it."""
