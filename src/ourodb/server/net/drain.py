"""Drains the clients of a node that stops or leaves its cluster, so that none loses a response.

The protocol has no message for this. Drivers understand a closed connection: they open another, to another node if this
one no longer listens. A request in flight then looks failed although it may have run, and not all drivers retry it. So
each client is served as usual until it has all its responses and is idle for a moment; only then is its connection
ended.

If a client never pauses, its requests are refused after a while, with the one error that means "not started, ask
another node".

Source: native_protocol_v5.spec, section 8, Is_bootstrapping; the Java driver's manual on retries, which asks the next
node upon that error whatever the statement is.
"""

from __future__ import annotations

import asyncio
from typing import Final

from ourodb.server.net.clients import ClientProtocol, ClientServer

LOOK_MS: Final = 20
"""The interval between checks of the clients; one that sends nothing in between counts as idle."""

SERVED_MS: Final = 500
"""How long a client that doesn't pause is served on."""

REFUSED_MS: Final = 250
"""How long it is refused then, before its connection is ended all the same, once it has all its answers."""

ANSWERED_MS: Final = 1_500
"""How long this node waits for answers that are still to come."""

CLOSED_MS: Final = 200
"""How long it waits for clients to close connections that it has ended."""


async def part(server: ClientServer) -> None:
    """Stop accepting clients and drain the connected ones; return when they are gone, or at the timeout."""
    server.end()
    passed_ms = ended_ms = 0
    while server.connections:
        waiting = [client for client in server.clients() if not client.is_ended]
        for client in waiting:
            _look_at(client, passed_ms)
            ended_ms = passed_ms
        if passed_ms > (ANSWERED_MS if waiting else ended_ms + CLOSED_MS):
            return
        await asyncio.sleep(LOOK_MS / 1000)
        # After a long pass of the loop timers come before what has arrived meanwhile.
        await asyncio.sleep(0)
        passed_ms += LOOK_MS


def _look_at(client: ClientProtocol, passed_ms: int) -> None:
    if client.is_at_rest and (client.is_quiet or passed_ms > SERVED_MS + REFUSED_MS):
        client.end()
    client.is_quiet = True
    if passed_ms > SERVED_MS:
        client.session.intake.end()
