"""Responses of the admin port that go on: lines of JSON, as fast as the caller reads them.

The core hands over one piece, and is asked for the next only once the socket's buffer has room again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Protocol

from ourodb.server.net.gate import Admitted, Refusal

if TYPE_CHECKING:
    from aiohttp import web

HEADERS: Final = {
    "Content-Type": "application/x-ndjson",
    "Cache-Control": "no-store",
    # Else nginx holds the lines back.
    "X-Accel-Buffering": "no",
}
LAST_LINES_SECONDS_MAX: Final = 30.0
"""How long a caller may take to read the rest of a stream that has ended."""


class Stream(Protocol):
    """The source of a response's lines."""

    def more(self) -> None:
        """Go on: the last piece is on its way."""
        ...

    def close(self) -> None:
        """Stop; nothing happens if it has ended."""
        ...


Open = Callable[
    [Mapping[str, str], Admitted, str, Callable[[bytes], None]], Stream | dict[str, Any] | Refusal
]
"""Takes the query, the caller, its address, and a function that gets the pieces, and no bytes at the end. Returns the
stream, or a whole reply as JSON, or a refusal.
"""


async def serve_stream(
    open_: Open, who: Admitted, request: web.Request, note: Callable[[str | None], Awaitable[None]]
) -> web.StreamResponse:
    """Answer a request.

    Args:
        note: called when a stream begins, or with the reason why the caller may not have it.
    """
    from aiohttp import web

    loop, pieces = asyncio.get_running_loop(), asyncio.Queue[bytes]()
    cuts: list[asyncio.TimerHandle] = []

    def receive(piece: bytes) -> None:
        pieces.put_nowait(piece)
        if not piece and request.transport is not None:
            cuts.append(loop.call_later(LAST_LINES_SECONDS_MAX, request.transport.abort))

    stream = open_(request.query, who, request.remote or "", receive)
    if isinstance(stream, dict):
        return web.json_response(stream)
    if isinstance(stream, Refusal):
        if stream.status == 403:
            await note(stream.reason)
        return web.json_response({"error": stream.reason}, status=stream.status)
    response = web.StreamResponse(headers=HEADERS)
    try:
        await note(None)
        with suppress(OSError):
            await response.prepare(request)
            while piece := await pieces.get():
                await response.write(piece)
                stream.more()
            await response.write_eof()
    finally:
        stream.close()
        for cut in cuts:
            cut.cancel()
    return response
