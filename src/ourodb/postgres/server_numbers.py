"""Gives each server a small number, which makes its process ids unique in the cluster (``process_ids.h``).

A process id has room for nine more bits. The numbers of seats and of nodes outgrow that, so the store keeps which seat
has which server number. A server that restarts gets another number, so the ids of its former sessions name nobody.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from ourodb.base import limits
from ourodb.client.key_client import KeyClient
from ourodb.errors import OuroError
from ourodb.replication.kv.messages.protocol import LEVEL, SERVERS_KEY


def take_server_number(store: KeyClient, seat: int) -> int:
    """Store and return a number that no running server has. Raises as ``choose_number`` and ``KeyClient`` do."""
    owners = msgspec.json.decode(store.lock(SERVERS_KEY) or b"{}", type=dict[int, int])
    seats = store.ask(LEVEL).cells[2] or b""
    latest, *standing = (int.from_bytes(seats[at : at + 8]) for at in range(0, len(seats), 8))
    number = choose_number(seat, owners, lambda owner: owner in standing or owner > latest)
    store.commit({SERVERS_KEY: msgspec.json.encode(owners | {number: seat})})
    return number


def choose_number(seat: int, owners: dict[int, int], may_stand: Callable[[int], bool]) -> int:
    """Return the first free server number from the seat's own number on.

    Raises:
        OuroError: all numbers are in use.
    """
    for step in range(limits.SERVERS_MAX):
        number = (seat - 1 + step) % limits.SERVERS_MAX + 1
        if number not in owners or not may_stand(owners[number]):
            return number
    raise OuroError(f"{limits.SERVERS_MAX} nodes serve PostgreSQL already; start this one without --postgres")
