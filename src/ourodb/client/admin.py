"""The client of a node's admin API, for commands and for code that starts nodes.

A command asks the node that ``--admin`` names; otherwise a node of the folder that ``--data`` names or that the working
directory contains; and only without such a folder, the node at the default address. In a ring it asks the first node
that runs and responds, so ``ouro status`` still works when the first node has died. It never calls the address of a
folder's stopped node, because another cluster may have those ports. A request that changes something goes to one node
only (``change``): a node that responds late may still have accepted it.
"""

from __future__ import annotations

import http.client
import json
import os
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from pathlib import Path
from typing import Any, Final

from ourodb.base.contact import is_running
from ourodb.client.credentials import SECRET_VARIABLE, Credentials, current
from ourodb.client.local.layout import LayoutError, is_there, load
from ourodb.client.local.residents import Resident, folder_here, residents
from ourodb.client.local.ring import how_to_start, shown
from ourodb.config import expanded, host_and_port
from ourodb.errors import ConfigurationProblem

DEFAULT_ADMIN: Final = "127.0.0.1:7070"

ANSWER_SECONDS_MAX: Final = 10.0
CHANGE_SECONDS_MAX: Final = 30.0
"""Long enough for a change to reach every node, or for the node to learn where it hasn't."""
SILENCE_SECONDS_MAX: Final = 60.0
"""A command stops watching an operation when no node has reported on it for this long."""
POLL_SECONDS: Final = 0.5
UNAUTHORIZED: Final = 401


class AdminError(Exception):
    """An admin request failed; the message is one line for the operator."""


class NoAnswerError(AdminError):
    """No node responds at the address."""


def call(
    address: str,
    path: str,
    body: Mapping[str, Any] | None = None,
    *,
    timeout_s: float = ANSWER_SECONDS_MAX,
    who: Credentials | None = None,
    is_guarded: bool = False,
) -> dict[str, Any]:
    """Send a request to one node, and return its response.

    Args:
        address: HOST:PORT.
        body: the JSON body of a POST; None for a GET.
        who: the credentials; by default those of this command.
        is_guarded: the route always needs them. A first request without them would be audited as a refusal.
    Raises:
        NoAnswerError: no node responds there.
        AdminError: the node refuses, the server isn't a node, or the address is malformed.
    """
    host, port = split(address)
    who = who or current
    if who.is_stopped((host, port)):
        raise NoAnswerError(f"the node in {shown(who.homes[host, port])} doesn't run")
    connection = connection_to(host, port, timeout_s, who)
    sent = None if body is None else json.dumps(body).encode()
    headers = {} if body is None else {"Content-Type": "application/json"}
    try:
        own = who.authorizations((host, port))
        authorizations = (list(own) or [""]) if is_guarded or who.key else chain([""], own)
        reply, text = exchange(connection, path, sent, headers, authorizations)
    except http.client.HTTPException as error:
        raise AdminError(
            f"what listens on {address} is no admin port of a node; that is 7070, unless --admin-port says otherwise"
            " (or it speaks TLS: ouro --tls-ca FILE ...)"
        ) from error
    except UnicodeError as error:
        raise AdminError(f"'{address}' isn't HOST:PORT") from error
    except OSError as error:
        reason = error.strerror or str(error) or type(error).__name__
        raise NoAnswerError(f"no node answers on {address} ({reason})") from error
    finally:
        connection.close()
    try:
        found = json.loads(text)
    except ValueError:
        found = None
    if not isinstance(found, dict):
        raise AdminError(f"{address}{path}: {reply.status} {reply.reason}")
    if reply.status == UNAUTHORIZED:
        raise not_admitted(address, str(found.get("error")), who)
    if reply.status != 200:
        raise AdminError(str(found.get("error", f"{reply.status} {reply.reason}")))
    return found


def not_admitted(address: str, reason: str, who: Credentials) -> AdminError:
    """The error for a node that doesn't know who asks, with the ways to tell it."""
    if split(address) in who.homes and not who.user:
        return AdminError(
            f"{address} requires a login, and its secret is in no file that you can read; say it with"
            f" {SECRET_VARIABLE}=..., or log in: ouro --user NAME ..."
        )
    return AdminError(
        f"{address}: {reason} (ouro --user NAME ...), or name with --data the folder of a node on this machine"
    )


def connection_to(host: str, port: int, timeout_s: float, who: Credentials) -> http.client.HTTPConnection:
    """Create an HTTP or HTTPS connection, without connecting yet.

    Raises:
        AdminError: the TLS files can't be used.
    """
    try:
        context = who.trust_at((host, port)).context()
    except ConfigurationProblem as error:
        raise AdminError(str(error)) from error
    if context is None:
        return http.client.HTTPConnection(host, port, timeout=timeout_s)
    return http.client.HTTPSConnection(host, port, timeout=timeout_s, context=context)


def exchange(
    connection: http.client.HTTPConnection,
    path: str,
    body: bytes | None,
    headers: Mapping[str, str],
    authorizations: Iterable[str],
) -> tuple[http.client.HTTPResponse, bytes]:
    """Send a request with one authorization after the other until the node accepts one; return the last response.

    Args:
        authorizations: at least one; an empty one sends no such header.

    Raises:
        OSError, HTTPException: the connection fails.
    """
    reply = response_to(connection, path, body, headers, authorizations)
    return reply, reply.read()


def response_to(
    connection: http.client.HTTPConnection,
    path: str,
    body: bytes | None,
    headers: Mapping[str, str],
    authorizations: Iterable[str],
) -> http.client.HTTPResponse:
    """As ``exchange``, but leaves the body of the last response unread."""
    if not connection.sock:
        connection.connect()
        # The operator may use a host name that the node doesn't know, and the node refuses those: web pages could use
        # them. So the Host header has the node's IP address.
        connection.host = connection.sock.getpeername()[0]
    reply = None
    for authorization in authorizations:
        if reply is not None:
            reply.read()
        proof = {"Authorization": authorization} if authorization else {}
        connection.request("GET" if body is None else "POST", path, body, {**headers, **proof})
        reply = connection.getresponse()
        if reply.status != UNAUTHORIZED:
            break
    assert reply is not None
    return reply


def split(address: str, usual_port: int | None = None) -> tuple[str, int]:
    """As ``host_and_port``, but raises AdminError."""
    try:
        return host_and_port(address, usual_port)
    except ValueError:
        raise AdminError(f"'{address}' isn't HOST:PORT") from None


def candidates(admin: str | None, data: str | None) -> Sequence[str]:
    """Return the admin addresses to try, in order.

    Args:
        admin: the operator's ``--admin HOST:PORT``.
        data: the operator's ``--data``, the folder of a ring or a node on this machine.
    Raises:
        AdminError: the address is malformed, or as ``meant``.
    """
    if admin is not None:
        split(admin)
        beside(data)
        return [admin]
    return [node.admin for node in meant(data)] or [DEFAULT_ADMIN]


def meant(data: str | None) -> list[Resident]:
    """Return the local nodes that a command without an address refers to; empty if there is no such folder.

    The command uses their secret and TLS settings from now on. If it found the folder by itself, it prints which.

    Args:
        data: as for ``candidates``.
    Raises:
        AdminError: the folder holds no node, or none that runs.
    """
    try:
        folder = _folder(data)
        nodes = [] if folder is None else residents(folder)
        current.turn_to(folder, nodes)
        if folder is None:
            return []
        what = f"the {'ring' if is_there(folder) else 'node'} in {shown(folder)}"
        if not any(is_running(node.data) for node in nodes):
            raise NoAnswerError(f"{what} doesn't run; start it: {how_to_start(folder)}")
    except (LayoutError, OSError) as error:
        raise AdminError(str(error)) from error
    if nodes[0].is_guessed:
        _check_guess(nodes[0])
    if data is None:
        tell_which(what)
    return nodes


def beside(data: str | None) -> list[Resident]:
    """Return the folder's nodes for a command that names an address; it only uses their secret and TLS."""
    try:
        folder = _folder(data)
        nodes = [] if folder is None else residents(folder)
    except (LayoutError, OSError):
        nodes = []
    current.turn_to(None if data is None else expanded(data), nodes, is_bound=False)
    return nodes


def _folder(data: str | None) -> Path | None:
    return folder_here() if data is None else expanded(data)


def _check_guess(node: Resident) -> None:
    """Raises AdminError unless the node of that folder is the one that answers at the usual address."""
    try:
        if call(node.admin, "/status").get("data") == str(node.data.resolve()):
            return
    except NoAnswerError:
        pass
    raise AdminError(
        f"the node in {shown(node.data)} is of an older version, which doesn't say where it listens; add"
        " --admin HOST:PORT"
    )


def tell_which(what: str) -> None:
    """Print a note on standard error, unless that is the same pipe or file as standard output."""
    try:
        is_mixed = not sys.stderr.isatty() and os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
    except OSError:
        is_mixed = False
    if not is_mixed:
        sys.stderr.write(f"({what})\n")


def names(admin: str | None, data: str | None) -> Mapping[str, str]:
    """Return the folder names of a local ring's nodes, by their peer addresses.

    Args:
        admin, data: as for ``candidates``.
    """
    try:
        folder = None if admin is not None else _folder(data)
        if folder is None or not is_there(folder):
            return {}
        return {node.peer: node.name for node in load(folder).nodes}
    except (LayoutError, OSError):
        return {}


def number_of(addresses: Sequence[str], node: str, named: Mapping[str, str]) -> int:
    """Resolve a node's number, address or name to its number in the cluster.

    Args:
        named: see ``names``.
    Raises:
        AdminError: no node responds, or there is no such node.
    """
    if node.isdecimal():
        return int(node)
    found = [
        member["id"]
        for member in ask(addresses, "/status")["members"]
        if node in (named.get(member["address"]), member["address"], member["cql"])
        or node == split(member["address"])[0]
    ]
    if len(found) != 1:
        what = f"{len(found)} nodes are at {node}" if found else f"there is no node '{node}'"
        raise AdminError(f"{what}; name it by its number, which ouro status shows")
    return int(found[0])


def ask(
    addresses: Sequence[str],
    path: str,
    body: Mapping[str, Any] | None = None,
    *,
    timeout_s: float = ANSWER_SECONDS_MAX,
) -> dict[str, Any]:
    """Send a request to each address in turn, and return the first response.

    Raises:
        AdminError: as ``call``; if no node responds, the message names the options that choose one.
    """
    return _first(addresses, path, body, timeout_s)[1]


def ask_patiently(addresses: Sequence[str], path: str, *, may_end: bool = False) -> dict[str, Any]:
    """Fetch a report on an operation that goes on while the nodes are busy or away. Raises as ``ask``, after a while.

    Args:
        may_end: the operation stops the node that is asked, so its silence is raised at once.
    """
    until = time.monotonic() + SILENCE_SECONDS_MAX
    while True:
        try:
            return ask(addresses, path)
        except AdminError as error:
            if time.monotonic() > until or (may_end and isinstance(error, NoAnswerError)):
                raise
        time.sleep(POLL_SECONDS)


def call_all(
    addresses: Sequence[str],
    path: str,
    body: Mapping[str, Any] | None,
    *,
    timeout_s: float,
    who: Credentials | None = None,
) -> dict[str, dict[str, Any] | AdminError]:
    """Send a request to several nodes in parallel, and return each one's response or error."""

    def call_one(address: str) -> dict[str, Any] | AdminError:
        try:
            return call(address, path, body, timeout_s=timeout_s, who=who)
        except AdminError as error:
            return error

    with ThreadPoolExecutor(len(addresses)) as pool:
        return dict(zip(addresses, pool.map(call_one, addresses), strict=True))


def change(addresses: Sequence[str], path: str, body: Mapping[str, Any] | None) -> dict[str, Any]:
    """Send a request to the first node that is up, and to no other. Raises as ``ask``."""
    return call(first_up(addresses), path, body, timeout_s=CHANGE_SECONDS_MAX)


def first_up(addresses: Sequence[str]) -> str:
    """The first of these where a node answers.

    Raises:
        AdminError: as ``ask``.
    """
    return _first(addresses, "/metadata", None, ANSWER_SECONDS_MAX)[0]


def _first(
    addresses: Sequence[str], path: str, body: Mapping[str, Any] | None, timeout_s: float
) -> tuple[str, dict[str, Any]]:
    """Return the first address that responds, and its response."""
    failures = []
    for address in addresses:
        try:
            return address, call(address, path, body, timeout_s=timeout_s)
        except NoAnswerError as error:
            failures.append(str(error))
    if len(failures) > 1:
        failures = [f"none of {', '.join(addresses)} answers"]
    raise NoAnswerError(
        f"{failures[0]}; name a node with --admin HOST:PORT, or the folder of a ring with --data"
    )
