"""Resolves host names: the node's own at its start, and those of its seeds whenever it needs them.

A container's name may appear seconds after the container, may still have its former address, and may have several
addresses. A name server may take seconds. So each look-up has a thread of its own, which delays neither another
look-up nor the end of the process, and an address needs no look-up at all.
"""

from __future__ import annotations

import asyncio
import signal
import socket
import sys
import threading
import time
from concurrent.futures import Future
from contextlib import suppress

import structlog

from ourodb.base import limits
from ourodb.base.ports import Address
from ourodb.errors import ConfigurationProblem

log = structlog.get_logger()


def family_of(address: str | None) -> socket.AddressFamily:
    """The family of an address; any for None."""
    if address is None:
        return socket.AF_UNSPEC
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def resolved(host: str, option: str) -> str:
    """Return the address of one of this node's own names, and wait for it if need be. Call it on the main thread.

    Args:
        option: where the host was named. Only ``--advertise`` may name an address that this machine doesn't have.
    Raises:
        ConfigurationProblem: the name has no such address within ``OWN_NAME_MS_MAX``.
    """
    if address := _literal(host):
        return address
    stopping = (signal.SIGTERM, signal.SIGINT)
    handlers = {number: signal.signal(number, lambda *_: sys.exit(0)) for number in stopping}
    try:
        return _wait_for_address(host, option)
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _wait_for_address(host: str, option: str) -> str:
    deadline_s = time.monotonic() + limits.OWN_NAME_MS_MAX / 1000
    logged = ""
    while True:
        try:
            found = _addresses(host)
        except ValueError as error:
            raise ConfigurationProblem(f"{option} {host} names no host: {error}") from error
        except OSError as error:
            problem = f"{option} {host} names no host: {error.strerror}"
        else:
            local = list(filter(_is_local, found))
            if local or option == "--advertise":
                return (local or found)[0]
            problem = f"{option} {host} names {found[0]}, which is no address of this machine"
        if time.monotonic() >= deadline_s:
            raise ConfigurationProblem(problem)
        if problem != logged:
            logged = problem
            log.warning("waiting for a name", reason=problem, seconds_max=limits.OWN_NAME_MS_MAX // 1000)
        time.sleep(limits.NAME_REFRESH_MS / 1000)


async def look_up(host: str, family: int) -> list[str]:
    """Return the addresses of a host.

    Raises:
        OSError: it has none, or the name server fails.
        ValueError: it is no valid name.
    """
    if address := _literal(host):
        return [address]
    answer: Future[list[str]] = Future()
    answer.set_running_or_notify_cancel()

    def ask() -> None:
        try:
            answer.set_result(_addresses(host, family))
        except (OSError, ValueError) as error:
            answer.set_exception(error)

    threading.Thread(target=ask, name="look-up", daemon=True).start()
    return await asyncio.wrap_future(answer)


class Resolver:
    """Implements ``ports.Resolve``, and prefers one family. A name keeps its addresses while its look-ups fail."""

    def __init__(self, family: int) -> None:
        self._family = family
        self._known: dict[str, list[str]] = {}
        self._refreshing: dict[str, asyncio.Task[None]] = {}
        self._failing: set[str] = set()

    def __call__(self, seed: Address) -> list[Address]:
        host, port = seed
        if address := _literal(host):
            return [(address, port)]
        if host not in self._refreshing or self._refreshing[host].done():
            self._refreshing[host] = asyncio.create_task(self._refresh(host))
        return [(address, port) for address in self._known.get(host, ())]

    async def _refresh(self, host: str) -> None:
        try:
            found = await look_up(host, socket.AF_UNSPEC)
            alike = [address for address in found if family_of(address) == self._family]
            # Name servers rotate their answers, and a joining node takes the addresses in turn.
            self._known[host] = sorted(alike or found)
            self._failing.discard(host)
        except (OSError, ValueError) as error:
            if host not in self._failing:
                self._failing.add(host)
                log.warning("the name of a seed doesn't resolve", name=host, reason=str(error))
        await asyncio.sleep(limits.NAME_REFRESH_MS / 1000)


def _addresses(host: str, family: int = socket.AF_UNSPEC, flags: int = 0) -> list[str]:
    found = socket.getaddrinfo(host, None, family, socket.SOCK_STREAM, flags=flags)
    return list(dict.fromkeys(str(one[4][0]) for one in found))


def _literal(host: str) -> str | None:
    """Return an address in its usual spelling; None for a name."""
    with suppress(OSError, ValueError):
        return _addresses(host, flags=socket.AI_NUMERICHOST)[0]
    return None


def _is_local(address: str) -> bool:
    with suppress(OSError), socket.socket(family_of(address)) as probe:
        probe.bind((address, 0))
        return True
    return False
